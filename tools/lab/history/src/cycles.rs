//! Finds dependency cycles among operations, as strongly connected components.

use std::collections::HashMap;

/// A dependency graph of operations: maps each operation to the operations that depend on it.
pub(super) type Graph = HashMap<u32, Vec<u32>>;

/// The strongly connected components with more than one node (iterative Tarjan's algorithm).
pub(super) fn find_cycles(graph: &Graph) -> Vec<Vec<u32>> {
    let mut roots: Vec<u32> = graph.keys().copied().collect();
    roots.sort_unstable();
    let mut search = TarjanSearch::default();
    for root in roots {
        if !search.index.contains_key(&root) {
            search.search_from(root, graph);
        }
    }
    search.found
}

#[derive(Default)]
struct TarjanSearch {
    index: HashMap<u32, u32>,
    low: HashMap<u32, u32>,
    on_stack: HashMap<u32, bool>,
    stack: Vec<u32>,
    found: Vec<Vec<u32>>,
}

impl TarjanSearch {
    fn enter(&mut self, node: u32) {
        let index = self.index.len() as u32;
        self.index.insert(node, index);
        self.low.insert(node, index);
        self.on_stack.insert(node, true);
        self.stack.push(node);
    }

    fn lower_low_link(&mut self, node: u32, to: u32) {
        let low = self.low.get_mut(&node).expect("a node on the path was entered");
        *low = (*low).min(to);
    }

    fn search_from(&mut self, root: u32, graph: &Graph) {
        // The depth-first search stack. Each entry is a node and the number of its edges that have
        // been followed.
        let mut path = vec![(root, 0)];
        self.enter(root);
        while let Some((node, followed)) = path.last_mut() {
            let node = *node;
            let next = graph.get(&node).and_then(|edges| edges.get(*followed)).copied();
            *followed += 1;
            match next {
                Some(next) if !self.index.contains_key(&next) => {
                    self.enter(next);
                    path.push((next, 0));
                }
                Some(next) => {
                    if self.on_stack.get(&next) == Some(&true) {
                        self.lower_low_link(node, self.index[&next]);
                    }
                }
                None => {
                    path.pop();
                    if let Some((parent, _)) = path.last() {
                        self.lower_low_link(*parent, self.low[&node]);
                    }
                    if self.low[&node] == self.index[&node] {
                        self.pop_component(node);
                    }
                }
            }
        }
    }

    fn pop_component(&mut self, root: u32) {
        let mut component = Vec::new();
        while let Some(node) = self.stack.pop() {
            self.on_stack.insert(node, false);
            component.push(node);
            if node == root {
                break;
            }
        }
        if component.len() > 1 {
            self.found.push(component);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_is_found_and_a_chain_is_not() {
        let chain = Graph::from([(1, vec![2]), (2, vec![3])]);
        assert!(find_cycles(&chain).is_empty());

        let two =
            Graph::from([(1, vec![2]), (2, vec![3, 1]), (4, vec![5]), (5, vec![6]), (6, vec![4])]);
        let mut found = find_cycles(&two);
        found.iter_mut().for_each(|circle| circle.sort_unstable());
        found.sort_unstable();
        assert_eq!(found, [vec![1, 2], vec![4, 5, 6]]);
    }

    #[test]
    fn a_long_chain_needs_no_deep_stack() {
        let graph: Graph = (0..200_000).map(|node| (node, vec![node + 1])).collect();
        assert!(find_cycles(&graph).is_empty());
    }
}
