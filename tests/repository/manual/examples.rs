//! Examples that can be checked without a cluster.

use tests::manual::code_blocks;

#[test]
fn the_example_experiment_is_valid() {
    let blocks = code_blocks("docs/lab/file-format.md", "toml");
    let experiment = lab::experiment::Experiment::parse("example", &blocks[0]).unwrap();
    assert_eq!(experiment.faults.len(), 1);
}
