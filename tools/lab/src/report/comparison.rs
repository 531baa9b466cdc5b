//! Confidence intervals for comparing two medians.

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::data::median;

const TIMES: usize = 4000;

/// Computes the 95 % bootstrap confidence interval of `of(median(one), median(other))`. The random
/// seed is fixed, so the result is deterministic.
pub(super) fn bootstrap_confidence_interval(
    one: &[f64],
    other: &[f64],
    of: fn(f64, f64) -> f64,
) -> (f64, f64) {
    let mut random = StdRng::seed_from_u64(1);
    let mut draw = |values: &[f64]| -> f64 {
        let drawn = values.iter().map(|_| *values.choose(&mut random).expect("there are values"));
        median(&drawn.collect::<Vec<_>>()).unwrap_or(0.0)
    };
    let mut values: Vec<f64> = (0..TIMES).map(|_| of(draw(one), draw(other))).collect();
    values.sort_by(f64::total_cmp);
    (values[TIMES / 40], values[TIMES - 1 - TIMES / 40])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ratio_interval_excludes_one_only_if_the_samples_differ() {
        let one: Vec<f64> = (0..20).map(|it| 100.0 + f64::from(it)).collect();
        let twice: Vec<f64> = one.iter().map(|it| it * 2.0).collect();
        let (low, high) = bootstrap_confidence_interval(&one, &twice, |one, other| other / one);
        assert!(low > 1.8 && high < 2.2, "{low} {high}");
        let (low, high) = bootstrap_confidence_interval(&one, &one, |one, other| other / one);
        assert!(low < 1.0 && high > 1.0, "{low} {high}");
    }
}
