//! The conditions that decide what a run measures. Two runs can be compared if they agree in all of
//! them.

use crate::Summary;

/// Names each condition in which `other` differs from `first`, such as `depth 64, not 1`.
pub fn differences(first: &Summary, other: &Summary) -> Vec<String> {
    let pairs = conditions(first).into_iter().zip(conditions(other));
    pairs
        .filter(|((_, first), (_, other))| first != other)
        .map(|((name, first), (_, other))| format!("{name} {other}, not {first}"))
        .collect()
}

/// The seeds are no conditions: they change the order of the requests, but not their kind. Neither
/// is the length of a run.
fn conditions(summary: &Summary) -> [(&'static str, String); 19] {
    let load = &summary.workload;
    let number = |value: Option<f64>| value.map_or("none".to_owned(), |value| value.to_string());
    let yes_or_no = |is: bool| if is { "yes" } else { "no" }.to_owned();
    let ways = summary.hops.iter().map(|hops| &*hops.way);
    let modes: Vec<&str> = ways.filter(|way| *way != "requests").collect();
    [
        ("protocol", summary.protocol.clone()),
        ("number of targets", summary.targets.len().to_string()),
        ("loop", load.mode.clone()),
        ("rate", number(load.rate_per_s)),
        (
            "arrivals",
            load.arrivals.clone().unwrap_or("none".to_owned()),
        ),
        ("connections", load.connections.to_string()),
        ("depth", load.depth.to_string()),
        ("threads", load.threads.to_string()),
        ("number of keys", load.keys.to_string()),
        (
            "distribution of keys",
            match load.zipf_theta {
                Some(theta) => format!("{} {theta}", load.distribution),
                None => load.distribution.clone(),
            },
        ),
        ("value size", load.value_bytes.clone()),
        ("TLS", yes_or_no(load.tls)),
        ("direct requests", yes_or_no(load.direct)),
        ("mix", load.mix.clone().unwrap_or("none".to_owned())),
        ("share of writes", load.put_ratio.to_string()),
        (
            "share of lookups",
            match load.lookup_ratio {
                0.0 => "0".to_owned(),
                share => format!("{share} ({})", modes.join(", ")),
            },
        ),
        ("confirmation of writes", load.confirm.clone()),
        ("preload", yes_or_no(load.preload)),
        (
            "churn",
            match summary.churn.as_ref().filter(|it| it.is_planned()) {
                Some(churn) => format!("({})", churn.course),
                None => "no".to_owned(),
            },
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_conditions_are_compared() {
        let first = Summary::default();
        let mut other = first.clone();
        other.workload.seed = 5;
        other.wall_s = 100.0;
        assert!(differences(&first, &other).is_empty());
        other.workload.depth = 64;
        other.workload.rate_per_s = Some(500.0);
        let named = differences(&first, &other);
        assert_eq!(named, ["rate 500, not none", "depth 64, not 0"]);
    }
}
