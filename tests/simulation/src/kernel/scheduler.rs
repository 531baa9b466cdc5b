//! Decides which process runs next, and how time passes.
//!
//! A process runs until its runtime calls `epoll_wait` with nothing to do; that is one turn. The
//! timeout of that call sets its wake-up time. When no process can run, time jumps to the next
//! timeout or packet arrival.
//!
//! A write to a runtime's eventfd (its alarm) makes the process runnable. `World` finds the wake-ups
//! that write none, such as those between nodes that share an in-memory store.

use std::task::Waker;

use libc::c_int;

use super::{ExecutionContext, Kernel, MILLISECOND, NodeId, Time};

impl Kernel {
    /// Whether a node still waits for its slow disk.
    pub fn is_blocked_on_disk(&self, node: NodeId) -> bool {
        self.nodes[node].alive && self.nodes[node].busy_until > self.now
    }

    /// The process that runs next, or `None` if all are blocked.
    pub fn next_runnable(&mut self) -> Option<NodeId> {
        let count = (0..self.nodes.len()).filter(|node| self.is_ready(*node)).count() as u64;
        let turn = if count > 1 { self.random.below(count) } else { 0 };
        (0..self.nodes.len()).filter(|node| self.is_ready(*node)).nth(turn as usize)
    }

    fn is_ready(&self, node: NodeId) -> bool {
        let node = &self.nodes[node];
        node.alive && node.runnable && !node.frozen && node.busy_until <= self.now
    }

    /// Advances time to the next event. Stops at `end` and returns false if the event is later.
    pub fn advance_to_next_event(&mut self, end: Time) -> bool {
        let awake = self.nodes.iter().filter(|it| it.alive && !it.frozen);
        let alarm = awake.filter_map(|it| it.wake_at).min();
        let arrival = self.network.next_arrival();
        let next = [alarm, arrival].into_iter().flatten().min().unwrap_or(Time::MAX);
        if next > end {
            self.now = self.now.max(end);
            return false;
        }
        self.now = self.now.max(next);
        for node in self.nodes.iter_mut().filter(|it| it.alive && !it.frozen) {
            if node.wake_at.is_some_and(|at| at <= next) {
                (node.wake_at, node.runnable) = (None, true);
            }
        }
        if arrival.is_some_and(|at| at <= next) {
            self.deliver_next();
        }
        true
    }

    pub fn begin_time_slice(&mut self, node: NodeId) {
        (self.current, self.running, self.clock_reads) = (node, ExecutionContext::Process, 0);
        let node = &mut self.nodes[node];
        (node.runnable, node.idle) = (false, false);
    }

    pub fn end_time_slice(&mut self) {
        self.running = ExecutionContext::History;
        // Clear `idle`, so that a write to the process's eventfd makes it runnable again.
        self.nodes[self.current].idle = false;
    }

    /// Registers the eventfd that wakes the current node's runtime.
    pub fn register_wakeup_eventfd(&mut self, descriptor: c_int) {
        self.alarms.insert(descriptor, self.current);
    }

    /// Handles a write to a runtime's eventfd. Returns false for any other descriptor.
    pub fn handle_eventfd_write(&mut self, descriptor: c_int) -> bool {
        let Some(node) = self.alarms.get(&descriptor) else { return false };
        let node = &mut self.nodes[*node];
        // Make the process runnable unless it is marked `idle`. In that state, the eventfd write
        // comes from the wake-up that hands control back to the scheduler.
        node.runnable |= !node.idle;
        true
    }

    /// Returns the events for the current node's `epoll_wait`. `Err` means that the process blocks,
    /// and the caller must wake the scheduler.
    pub fn poll_events(
        &mut self,
        max: usize,
        timeout_ms: c_int,
    ) -> Result<Vec<(u64, u32)>, Option<Waker>> {
        let now = self.now;
        let node = &mut self.nodes[self.current];
        if node.busy_until > now {
            // The process is blocked on a slow disk. Suspend it until global time catches up with
            // its clock, so that its timers do not fire before the packets that arrive meanwhile.
            (node.idle, node.runnable, node.wake_at) = (true, true, Some(node.busy_until));
            self.running = ExecutionContext::History;
            return Err(node.scheduler.clone());
        }
        let rung = std::mem::take(&mut node.runnable);
        if rung || !node.events.is_empty() || timeout_ms == 0 {
            let count = max.min(node.events.len());
            return Ok(node.events.drain(..count).collect());
        }
        node.idle = true;
        node.wake_at = u64::try_from(timeout_ms).ok().map(|it| now + it * MILLISECOND);
        Err(node.scheduler.clone())
    }
}
