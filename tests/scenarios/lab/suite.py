"""A lab scenario runs `janus lab`, which creates the clusters and looks for their panics."""

from harness.logs import expect_errors


def play(scenario, root, _options):
    expect_errors("")
    print(f"  {scenario(root)}")
