//! Statistics for the experiments of the Lifeguard paper (`mod.rs`), computed in integers.
//!
//! A table [`Row`] is one configuration of the protocol. Its *interval runs* block some members
//! repeatedly and count false reports. Its *threshold runs* block them once and measure the time
//! until they are reported.

use super::{Job, Plan, ResultStore, Row, Sample};

/// A value and half the width of its 95 % confidence interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figure {
    /// The value, in thousandths.
    pub milli: u128,
    /// Half the width of the interval, in thousandths; zero if there is only one repetition.
    pub off_milli: u128,
}

/// Sorted times, in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Times(Vec<u64>);

impl Times {
    /// The median, as a quantile for [`Self::at`].
    pub const MEDIAN: u64 = 500;
    /// The 99th percentile, as a quantile for [`Self::at`].
    pub const P99: u64 = 990;

    /// Creates the list from unsorted times.
    pub fn new(mut times: Vec<u64>) -> Self {
        times.sort_unstable();
        Self(times)
    }

    /// Returns the time at a quantile, which is given in thousandths. Returns `None` if there are
    /// no times.
    pub fn at(&self, permille: u64) -> Option<u64> {
        let count = self.0.len() as u128;
        let rank = (count * u128::from(permille)).div_ceil(1_000).min(count);
        self.0.get(rank.saturating_sub(1) as usize).copied()
    }

    /// Returns the 95 % confidence interval of that quantile. It is based on ranks and assumes no
    /// distribution.
    pub fn interval(&self, permille: u64) -> Option<(u64, u64)> {
        let count = self.0.len() as u128;
        // 1.96 standard deviations of a binomial rank, in thousandths of a rank.
        let spread =
            (count * u128::from(permille) * u128::from(1_000 - permille)).isqrt() * 1_960 / 1_000;
        let rank = count * u128::from(permille);
        let last = count.checked_sub(1)?;
        let time = |rank: u128| self.0[(rank / 1_000).min(last) as usize];
        Some((time(rank.saturating_sub(spread)), time(rank + spread)))
    }

    /// Returns the number of times.
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

/// Results of one table row.
#[derive(Clone, Debug)]
pub struct Figures {
    /// The row.
    pub row: Row,
    /// Number of interval runs.
    pub interval_runs: usize,
    /// Number of threshold runs.
    pub threshold_runs: usize,
    /// `true` if all cases of the paper were run, even if with fewer repetitions.
    pub(super) is_whole: bool,
    /// Interval runs by case: the number of members that were hit, and the results.
    cells: Vec<(u32, Vec<Sample>)>,
    /// Times to the first report.
    pub first: Times,
    /// Times until all healthy members have reported.
    pub full: Times,
}

impl Figures {
    /// Collects the results of a row.
    pub fn gather(store: &ResultStore, plan: &Plan, row: Row) -> Self {
        let cases = plan.cases(row, 0);
        let mut once = Vec::new();
        let mut cells = Vec::<(u32, Vec<Sample>)>::new();
        for &job in &cases {
            let sample = |repetition| store.sample(&Job { repetition, ..job }).cloned();
            let samples = plan.repetitions.clone().filter_map(sample);
            match job.interval {
                None => once.extend(samples),
                Some(_) => cells.push((job.concurrent, samples.collect())),
            }
        }
        let times =
            |of: fn(&Sample) -> &Vec<u64>| Times::new(once.iter().flat_map(of).copied().collect());
        Self {
            row,
            interval_runs: cells.iter().map(|(_, samples)| samples.len()).sum(),
            threshold_runs: once.len(),
            is_whole: cases.len() == Plan::whole(0..1, vec![row], plan.model).jobs().len(),
            cells,
            first: times(|sample| &sample.first_ms),
            full: times(|sample| &sample.full_ms),
        }
    }

    /// Returns the total over all cases, scaled to `repetitions` runs each. If `concurrent` is
    /// given, only cases that hit this number of members count. Returns `None` if there is no case,
    /// or one without a run.
    pub fn total(
        &self,
        of: fn(&Sample) -> u64,
        repetitions: u32,
        concurrent: Option<u32>,
    ) -> Option<Figure> {
        let mut sum = 0_u128;
        let mut variance = 0_u128;
        let mut any = false;
        let cells = self
            .cells
            .iter()
            .filter(|(count, _)| concurrent.is_none_or(|wanted| wanted == *count));
        for (_, samples) in cells {
            any = true;
            let count = samples.len() as u128;
            let values = || samples.iter().map(|sample| u128::from(of(sample)) * 1_000);
            let mean = values().sum::<u128>().checked_div(count)?;
            sum += mean;
            if count > 1 {
                // The variance of the cell's mean, in millionths.
                variance += values()
                    .map(|value| value.abs_diff(mean).pow(2))
                    .sum::<u128>()
                    / (count - 1)
                    / count;
            }
        }
        let factor = u128::from(repetitions);
        any.then(|| Figure {
            milli: sum * factor,
            off_milli: variance.isqrt() * 196 / 100 * factor,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_are_those_of_the_sorted_times() {
        let times = Times((1..=1_000).collect());
        assert_eq!(
            (times.at(500), times.at(990), times.at(999)),
            (Some(500), Some(990), Some(999))
        );
        // 500 ± 1.96 · √250 = 469 … 531
        assert_eq!(times.interval(500), Some((470, 531)));
        assert_eq!(Times::default().at(500), None);
        assert_eq!(Times::default().interval(500), None);
    }

    #[test]
    fn a_total_is_scaled_to_the_repetitions_and_knows_how_far_off_it_may_be() {
        let sample = |false_positives| Sample {
            false_positives,
            ..Sample::default()
        };
        let figures = Figures {
            row: super::super::ROWS[0],
            interval_runs: 4,
            threshold_runs: 0,
            is_whole: false,
            cells: vec![
                (1, vec![sample(10), sample(14)]),
                (4, vec![sample(5), sample(5)]),
            ],
            first: Times::default(),
            full: Times::default(),
        };
        let total = figures
            .total(|sample| sample.false_positives, 10, None)
            .expect("every cell has runs");
        // The means are 12 and 5. The first one has a variance of 8 / 2 = 4, so the total is off by
        // 1.96 · 2 · 10.
        assert_eq!(
            total,
            Figure {
                milli: 170_000,
                off_milli: 39_200
            }
        );
        let some = figures.total(|sample| sample.false_positives, 10, Some(4));
        assert_eq!(
            some,
            Some(Figure {
                milli: 50_000,
                off_milli: 0
            })
        );
    }
}
