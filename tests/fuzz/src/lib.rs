//! Fuzz targets for the parsers that read untrusted input. `make run NAME=fuzz` runs them under libFuzzer.
//!
//! A target fails if it panics, overflows, breaks a round trip, or allocates more than its limit.

mod batches;
mod coordinator_records;
mod framing;
mod groups;
mod jaas;
mod jwks;
mod kerberos_names;
mod kraft_log;
mod properties;
mod providers;
mod pushed_metrics;
mod requests;
mod sasl;
mod shard;
mod tiers;

const MIB: u64 = 1 << 20;
/// The heap allowed per input byte. Parsed values and error messages are larger than their input.
const HEAP_PER_INPUT_BYTE: u64 = 512;

pub struct FuzzTarget {
    pub name: &'static str,
    /// Returns the valid inputs that the fuzzer starts mutating from.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Runs the parser under test. Returns `None` if it rejected the input.
    parse: fn(&[u8]) -> Option<()>,
    /// The fixed part of the peak heap limit, in bytes. An allowance per input byte is added to it.
    heap_bytes: u64,
}

pub static TARGETS: [FuzzTarget; 13] = [
    FuzzTarget {
        name: "requests",
        seeds: requests::seeds,
        parse: requests::fuzz,
        heap_bytes: 4 * MIB,
    },
    FuzzTarget {
        name: "batches",
        seeds: batches::seeds,
        parse: batches::fuzz,
        heap_bytes: 32 * MIB,
    },
    FuzzTarget {
        name: "coordinator-records",
        seeds: coordinator_records::seeds,
        parse: coordinator_records::fuzz,
        heap_bytes: 16 * MIB,
    },
    FuzzTarget { name: "groups", seeds: groups::seeds, parse: groups::fuzz, heap_bytes: 16 * MIB },
    FuzzTarget {
        name: "kraft-log",
        seeds: kraft_log::seeds,
        parse: kraft_log::fuzz,
        heap_bytes: 4 * MIB,
    },
    FuzzTarget { name: "tiers", seeds: tiers::seeds, parse: tiers::fuzz, heap_bytes: 4 * MIB },
    FuzzTarget { name: "sasl", seeds: sasl::seeds, parse: sasl::fuzz, heap_bytes: MIB },
    FuzzTarget {
        name: "providers",
        seeds: providers::seeds,
        parse: providers::fuzz,
        heap_bytes: MIB,
    },
    FuzzTarget {
        name: "kerberos-names",
        seeds: kerberos_names::seeds,
        parse: kerberos_names::fuzz,
        heap_bytes: 64 * MIB,
    },
    FuzzTarget {
        name: "client-metrics",
        seeds: pushed_metrics::seeds,
        parse: pushed_metrics::fuzz,
        heap_bytes: 32 * MIB,
    },
    FuzzTarget { name: "jwks", seeds: jwks::seeds, parse: jwks::fuzz, heap_bytes: MIB },
    FuzzTarget { name: "jaas", seeds: jaas::seeds, parse: jaas::fuzz, heap_bytes: MIB },
    FuzzTarget {
        name: "properties",
        seeds: properties::seeds,
        parse: properties::fuzz,
        heap_bytes: MIB,
    },
];

impl FuzzTarget {
    /// Runs the target on one input, checks its heap usage, and returns whether the input was
    /// accepted.
    pub fn run_with_heap_limit(&self, input: &[u8]) -> bool {
        let mut is_accepted = false;
        let peak =
            allocation_counter::measure(|| is_accepted = (self.parse)(input).is_some()).bytes_max;
        let limit = self.heap_bytes + HEAP_PER_INPUT_BYTE * input.len() as u64;
        assert!(
            peak <= limit,
            "{} bytes of input allocated {peak} bytes; the limit is {limit}",
            input.len()
        );
        is_accepted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each seed input must parse, or the fuzzer's mutations would not get past the first
    /// validation.
    #[test]
    fn every_seed_is_accepted() {
        for target in &TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{}", target.name);
            for seed in seeds {
                assert!(
                    target.run_with_heap_limit(&seed),
                    "{}: {}",
                    target.name,
                    seed.escape_ascii()
                );
            }
        }
    }

    #[test]
    #[should_panic(expected = "the limit is")]
    fn an_allocation_above_the_limit_fails() {
        let parse = |_: &[u8]| std::hint::black_box(vec![0_u8; 2 << 20]).first().map(|_| ());
        FuzzTarget { name: "greedy", seeds: Vec::new, parse, heap_bytes: MIB }
            .run_with_heap_limit(b"x");
    }
}
