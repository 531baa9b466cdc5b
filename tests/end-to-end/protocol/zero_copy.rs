//! Tests consumers against a broker with `janus.fetch.zero.copy.enable`.

use tests::with_cluster_in_any_mode;

#[test]
fn consumers_get_every_record_from_regions_that_end_inside_a_batch() {
    let settings = ["janus.fetch.zero.copy.enable=true", "janus.log.tail.cache.bytes=0"];
    with_cluster_in_any_mode(&settings, |cluster| {
        cluster.create_topic("orders", 1, &["segment.bytes=3000000"]);
        let lines: String = (0..8000).map(|it| format!("{it:01000}\n")).collect();
        cluster
            .kcat("-P -t orders -X batch.num.messages=30 -X enable.idempotence=true")
            .input(lines.clone())
            .run_successfully();
        assert!(cluster.kcat("-C -t orders -e -q -X check.crcs=true").run_successfully() == lines);
        assert!(
            cluster.janus("consume orders --from-beginning --max 8000").run_successfully() == lines
        );
    });
}
