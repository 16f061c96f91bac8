//! Draws how long the clients have been waiting at each moment of a round.

use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::Result;
use harness::counting::PACE;
use reporting::HTML_FILE;
use reporting::plot::{Axis, Plot, Series};

use super::event::Event;
use super::hosts;

/// Writes the plots into the folder of a result, and adds them to its two pages.
pub(super) fn add_to_pages(events: &[Event], folder: &Path) -> Result<()> {
    let mut markdown = fs::read_to_string(folder.join("README.md"))?;
    markdown += "\n## Timelines of the first round\n";
    let mut figures = String::new();
    for plot in [silences(events), round(events)] {
        let (name, svg) = (plot.name(), plot.svg()?);
        markdown += &format!("\n![The longest wait over time: {name}]({name}.svg)\n");
        figures += &format!("<figure>{svg}</figure>\n");
        fs::write(folder.join(format!("{name}.svg")), svg)?;
    }
    let html = fs::read_to_string(folder.join(HTML_FILE))?;
    fs::write(
        folder.join(HTML_FILE),
        html.replacen("<h2>", &(figures + "<h2>"), 1),
    )?;
    Ok(fs::write(folder.join("README.md"), markdown)?)
}

/// The silences of all subjects, on top of each other.
fn silences(events: &[Event]) -> Plot {
    let (across, up) = (
        Axis::linear("seconds since the silence began"),
        Axis::linear(UP),
    );
    let plot = Plot::new("silence", "A server falls silent", across, up);
    let silences = events.iter().filter(|it| it.name == "silence");
    silences.fold(plot, |plot, event| {
        let label = format!(
            "{}: {} ms",
            event.subject,
            event.tally.longest_wait().as_millis()
        );
        plot.with(Series::line(&label, waits(event, event.began)))
    })
}

/// All events of the ring, one after the other.
fn round(events: &[Event]) -> Plot {
    let (across, up) = (Axis::linear("seconds"), Axis::linear(UP));
    let plot = Plot::new("events", "Hosts come and go", across, up);
    let ours = events.iter().filter(|it| it.subject == hosts::NAME);
    ours.fold(plot, |plot, event| {
        let (wait, errors) = (event.tally.longest_wait(), event.tally.errors.len());
        let label = format!("{}: {} ms, {errors} errors", event.name, wait.as_millis());
        plot.with(Series::line(&label, waits(event, events[0].began)))
    })
}

/// For each step of time, the age in milliseconds of the oldest request that waits in it.
fn waits(event: &Event, zero: Instant) -> Vec<(f64, f64)> {
    let step_of = |at: Instant| (at - event.began).div_duration_f64(PACE) as usize;
    let mut ages: Vec<f64> = Vec::new();
    for (sent, wait) in &event.tally.waits {
        let last = step_of(*sent + *wait);
        ages.resize(ages.len().max(last + 1), 0.0);
        for (step, age) in ages
            .iter_mut()
            .enumerate()
            .take(last + 1)
            .skip(step_of(*sent))
        {
            let end = event.began + PACE.mul_f64((step + 1) as f64);
            *age = age.max((end - *sent).min(*wait).as_secs_f64() * 1e3);
        }
    }
    let time = |step: usize| (event.began - zero + PACE.mul_f64(step as f64)).as_secs_f64();
    let ages = ages.into_iter().enumerate();
    ages.map(|(step, age)| (time(step), age)).collect()
}

const UP: &str = "longest wait in ms";

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use harness::counting::Tally;

    use super::super::connections::Waits;
    use super::*;

    #[test]
    fn a_wait_grows_until_its_answer() {
        let (began, mut tally) = (Instant::now(), Tally::default());
        let ms = Duration::from_millis;
        tally.waits = vec![(began + ms(60), ms(120)), (began + ms(210), ms(2))];
        let event = Event {
            slow_commits: 0,
            writers: Waits::default(),
            readers: Waits::default(),
            subject: hosts::NAME,
            name: "silence",
            began,
            tally,
        };
        let ages = Vec::from_iter(waits(&event, began).iter().map(|(_, age)| age.round()));
        assert_eq!(ages, [0.0, 40.0, 90.0, 120.0, 2.0]);
    }
}
