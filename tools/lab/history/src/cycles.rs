//! Finds dependency cycles among operations, as strongly connected components.

use std::collections::BTreeMap;

use petgraph::algo::kosaraju_scc;
use petgraph::graph::DiGraph;

/// A dependency graph of operations: maps each operation to the operations that depend on it.
pub(super) type Graph = BTreeMap<u32, Vec<u32>>;

/// The strongly connected components with more than one node.
pub(super) fn find_cycles(graph: &Graph) -> Vec<Vec<u32>> {
    let edges = graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (*from, *to)));
    // `tarjan_scc` is recursive, and would overflow the stack on a long chain.
    let components = kosaraju_scc(&DiGraph::<(), ()>::from_edges(edges));
    let cycles = components.into_iter().filter(|nodes| nodes.len() > 1);
    cycles.map(|nodes| nodes.iter().map(|it| it.index() as u32).collect()).collect()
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
