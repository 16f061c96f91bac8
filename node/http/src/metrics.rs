//! Parses the page `/metrics`, which has the text format of Prometheus.

/// One line of the page: `name{labels} value`.
#[derive(Clone, Copy, Debug)]
pub struct Sample<'a> {
    pub name: &'a str,
    /// The name with its labels.
    series: &'a str,
    pub value: f64,
}

impl<'a> Sample<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
        Some(Self {
            name: series.split_once('{').map_or(series, |(name, _)| name),
            series,
            value: value.parse().ok()?,
        })
    }

    /// The value of a label. It must contain no comma and no quote.
    #[must_use]
    pub fn label(&self, name: &str) -> Option<&'a str> {
        let (_, labels) = self.series.split_once('{')?;
        let mut pairs = labels.trim_end_matches('}').split(',');
        let value = pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        Some(value?.trim_matches('"'))
    }
}

/// All samples of a page. Comments and malformed lines are skipped.
pub fn samples(page: &str) -> impl Iterator<Item = Sample<'_>> {
    page.lines().filter_map(Sample::parse)
}

/// The values of a metric, one for each set of labels. A `name` that has labels selects that set.
pub fn values(page: &str, name: &str) -> impl Iterator<Item = f64> {
    // `bench` reads pages while it measures, so other lines are not parsed.
    let lines = page.lines().filter(move |line| line.starts_with(name));
    let samples = lines.filter_map(Sample::parse);
    samples.filter_map(move |it| (it.name == name || it.series == name).then_some(it.value))
}

/// The sum of those [`values`]; `None` if the page lacks the metric.
#[must_use]
pub fn sum(page: &str, name: &str) -> Option<f64> {
    values(page, name).reduce(|sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str =
        "# HELP a up to 2\na{le=\"1\",x=\"y\"} 2\na{le=\"+Inf\"} 3\na_b 7\n{\nc 1.5\n";

    #[test]
    fn metrics_are_summed_over_labels_and_told_apart_by_whole_names() {
        let sums = ["a", "a{le=\"+Inf\"}", "c", "b"].map(|name| sum(PAGE, name));
        assert_eq!(sums, [Some(5.0), Some(3.0), Some(1.5), None]);
    }

    #[test]
    fn a_sample_has_its_name_and_its_labels() {
        let found = samples(PAGE).map(|it| (it.name, it.label("x")));
        assert!(found.eq([("a", Some("y")), ("a", None), ("a_b", None), ("c", None)]));
    }
}
