//! The files of `bench/scenarios`, compiled in so that an installed `bench` has them.

macro_rules! scenarios {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../scenarios/", $name, ".toml")))),*]
    };
}

/// The name and the text of each scenario, in alphabetical order.
const ALL: &[(&str, &str)] = scenarios![
    "churn",
    "cluster",
    "compaction",
    "default",
    "deployed",
    "durable",
    "durable_batches",
    "encryption",
    "floor",
    "forecast32",
    "gateway",
    "generator",
    "hops32",
    "hostile",
    "idle",
    "io_driver",
    "latency",
    "long_values",
    "memory",
    "recovery",
    "redis",
    "redis_log",
    "rented",
    "repair",
    "replicated",
    "scale",
    "sizes",
    "threads",
    "tls",
    "training",
    "two_shards",
    "valkey",
    "valkey_sizes",
];

pub(crate) fn names() -> Vec<String> {
    ALL.iter().map(|(name, _)| (*name).to_owned()).collect()
}

pub(crate) fn text(name: &str) -> Option<&'static str> {
    let found = ALL.iter().find(|(known, _)| *known == name);
    found.map(|(_, text)| *text)
}
