//! The text of a finding: what was observed, then the likely causes, and then one check.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::facts::{Pair, Route, shows};
use super::survey::Survey;
use crate::api::fact::{Fact, Observed};
use crate::api::phrases::Guess;

/// Number of routes that are named for one observation. Further links are counted.
const ROUTES_SHOWN: usize = 2;
/// A longer finding leaves out its last observations.
const WORDS_MAX: usize = 100;

/// The part of a finding that is guessed.
#[derive(Clone)]
pub(super) struct Advice(String);

impl Advice {
    /// The likeliest cause comes first, and `check` tells them apart. Commands in it contain no member
    /// names, because those are not safe to paste into a shell.
    pub(super) fn new(causes: &[&str], check: &str) -> Self {
        Self(Guess { causes, check }.to_string())
    }
}

#[derive(Clone, Default)]
pub(super) struct Explanation {
    leads: Vec<String>,
    /// What members have recorded or said about themselves. Results of the tests belong in `observed`.
    headline: Option<String>,
    /// Each has the number of further links that show the same.
    observed: Vec<(Route, Observed, usize)>,
    advice: Option<Advice>,
}

impl From<String> for Explanation {
    fn from(headline: String) -> Self {
        Self {
            headline: Some(headline),
            ..Self::default()
        }
    }
}

impl Explanation {
    /// Adds each observation for those of the links that show it.
    pub(super) fn observe(mut self, survey: &Survey, wanted: &[Observed], links: &[Pair]) -> Self {
        for &observed in wanted {
            let mut links = links.to_vec();
            links.retain(|&pair| shows(survey, observed, pair));
            for number in 1..=ROUTES_SHOWN {
                if let Some(route) = Route::take(survey, &mut links) {
                    let more = if number == ROUTES_SHOWN {
                        links.len()
                    } else {
                        0
                    };
                    self.observed.push((route, observed, more));
                }
            }
        }
        self
    }

    /// Adds a loss rate, which is summed over a route because each link has few pings.
    pub(super) fn rate(mut self, observed: Observed, route: Route) -> Self {
        self.observed.push((route, observed, 0));
        self
    }

    pub(super) fn advise(self, advice: Advice) -> Self {
        Self {
            advice: Some(advice),
            ..self
        }
    }

    /// Returns the links that the observations are about.
    pub(super) fn links(&self) -> Vec<Pair> {
        let routes = self.observed.iter().map(|(route, ..)| route);
        routes.flat_map(Route::pairs).collect()
    }

    pub(super) fn without_observations(mut self) -> Self {
        self.observed.clear();
        self
    }

    /// Adds a sentence before the headline.
    pub(super) fn lead_with(mut self, sentence: String) -> Self {
        self.leads.push(sentence);
        self
    }

    /// Returns the text, and the facts that it states. Observations on one route share a sentence.
    pub(super) fn finish(mut self, survey: &Survey) -> (String, Vec<Fact>) {
        let (mut sentences, mut facts) = (self.leads, Vec::new());
        sentences.extend(self.headline);
        let advice = self.advice.map(|it| it.0);
        while let Some((route, ..)) = self.observed.first().cloned() {
            let (mut stated, same) = (Vec::new(), self.observed.extract_if(.., |it| it.0 == route));
            let clauses = Vec::from_iter(same.map(|(_, observed, more)| {
                let clause = route.state(survey, observed, &mut stated);
                match more {
                    0 => clause,
                    1 => format!("{clause} (as on 1 more link)"),
                    _ => format!("{clause} (as on {more} more links)"),
                }
            }));
            let sentence = format!("{}: {}.", route.text(survey), clauses.join(", and "));
            let others: usize = sentences.iter().chain(&advice).map(|it| words(it)).sum();
            if !facts.is_empty() && others + words(&sentence) > WORDS_MAX {
                break;
            }
            sentences.push(sentence);
            facts.append(&mut stated);
        }
        sentences.extend(advice);
        (sentences.join(" "), facts)
    }
}

fn words(text: &str) -> usize {
    text.split(' ').count()
}
