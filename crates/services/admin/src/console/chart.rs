//! Draws a line chart of the load history as SVG, with one line for each node.

use maud::{Markup, html};

use super::format;
use super::history::{MAX_GAP_MILLIS, NodeSamples, Sample};

/// The width of the plot, in the units of its path.
const WIDTH: u64 = 1000;
/// The number of line colours in the style sheet.
const COLOURS: usize = 8;

/// A quantity that can be charted.
pub(super) struct Chart {
    pub(super) title: &'static str,
    pub(super) value: fn(&Sample) -> f64,
    pub(super) unit: Unit,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Count,
    Percent,
    Bytes,
    Millis,
}

/// The time axis, in milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Period {
    pub(super) start: u64,
    pub(super) length: u64,
}

/// The CSS class that gives a node its colour. It follows the node's rank, because ids are not consecutive.
pub(super) fn colour(history: &NodeSamples, node: u64) -> String {
    let rank = history.keys().position(|it| *it == node);
    rank.map(|it| format!("colour-{}", (it + 1) % COLOURS))
        .unwrap_or_default()
}

impl Unit {
    fn text(self, value: f64) -> String {
        match self {
            Self::Count => format::number(value),
            Self::Percent => format::percent(value),
            Self::Bytes => format::bytes(value),
            Self::Millis => format::millis(value),
        }
    }

    /// The top of the value axis: a round number of at least `max`, whose half is round too.
    fn top(self, max: f64) -> f64 {
        let max = max.max(2.0);
        if self == Self::Bytes {
            return max.log2().ceil().exp2();
        }
        let power = 10_f64.powf(max.log10().floor());
        let mut tops = [1.0, 2.0, 4.0, 6.0, 8.0].into_iter().map(|it| it * power);
        tops.find(|it| *it >= max).unwrap_or(power * 10.0)
    }
}

impl Period {
    fn x(self, time: u64) -> u64 {
        (time.saturating_sub(self.start) * WIDTH / self.length).min(WIDTH)
    }

    /// Four or five times at whole minutes.
    fn ticks(self) -> impl Iterator<Item = u64> {
        let step = (self.length / 4 / 60_000).max(1) * 60_000;
        (self.start.div_ceil(step)..=(self.start + self.length) / step).map(move |it| it * step)
    }
}

impl Chart {
    /// Draws the samples of `period`. The headline is the total of the `current` ones; for a duration, their maximum.
    pub(super) fn draw(
        &self,
        history: &NodeSamples,
        current: &[&Sample],
        period: Period,
    ) -> Markup {
        let shown = history
            .values()
            .flatten()
            .filter(|it| it.time >= period.start);
        let top = self.unit.top(shown.map(self.value).fold(0.0, f64::max));
        let values = current.iter().copied().map(self.value);
        let headline = values.reduce(|all, it| {
            if self.unit == Unit::Millis {
                all.max(it)
            } else {
                all + it
            }
        });
        html! {
            figure data-chart=(self.title) {
                figcaption {
                    span { (self.title) }
                    @if current.len() > 1 { small { @if self.unit == Unit::Millis { "highest" } @else { "total" } } }
                    strong { (headline.map_or_else(|| "–".to_owned(), |it| self.unit.text(it))) }
                }
                svg.chart role="img" aria-label={ (self.title) " of each node over time" } {
                    @for (y, value) in [("0", top), ("50%", top / 2.0), ("100%", 0.0)] {
                        line x2="100%" y1=(y) y2=(y) {}
                        text x="-8" y=(y) dy="4" text-anchor="end" { (self.unit.text(value)) }
                    }
                    @for time in period.ticks() {
                        @let x = format!("{}.{}%", period.x(time) / 10, period.x(time) % 10);
                        line x1=(x) x2=(x) y1="100%" y2="105%" {}
                        text x=(x) y="100%" dy="19" text-anchor="middle" { (format::time_of_day(time).get(..5).unwrap_or_default()) }
                    }
                    svg viewBox={ "0 0 " (WIDTH) " 1000" } preserveAspectRatio="none" {
                        @for (node, samples) in history {
                            path class=(colour(history, *node)) d=(self.path(samples, period, top)) { title { "Node " (node) } }
                        }
                    }
                }
            }
        }
    }

    fn path(&self, samples: &[Sample], period: Period, top: f64) -> String {
        let mut previous = None;
        let steps = samples
            .iter()
            .filter(|it| it.time >= period.start)
            .map(|sample| {
                let (x, y) = (
                    period.x(sample.time),
                    1000.0 * (1.0 - (self.value)(sample) / top),
                );
                match previous.replace(sample.time) {
                    Some(time) if sample.time - time <= MAX_GAP_MILLIS => format!("L{x} {y:.0}"),
                    // `h0` draws a dot, so that a single sample is visible.
                    _ => format!("M{x} {y:.0}h0"),
                }
            });
        steps.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_a_gap_while_its_node_was_down() {
        let chart = Chart {
            title: "",
            value: |_| 1.0,
            unit: Unit::Count,
        };
        let samples = [0, 10_000, 90_000].map(|time| Sample {
            time,
            ..Sample::default()
        });
        let period = Period {
            start: 0,
            length: 100_000,
        };
        assert_eq!(
            chart.path(&samples, period, 2.0),
            "M0 500h0L100 500M900 500h0"
        );
    }

    #[test]
    fn the_axis_ends_at_a_round_number() {
        let top = |unit: Unit, max| unit.text(unit.top(max));
        assert_eq!(
            [0.0, 37.0, 100.0, 812.0].map(|max| top(Unit::Count, max)),
            ["2", "40", "100", "1,000"]
        );
        assert_eq!(top(Unit::Bytes, 1e8), "128 MiB");
    }
}
