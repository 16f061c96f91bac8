//! The parts that `run --ring` and `churn` share: the name of one host, and the default load.

use driver::plan::{Load, Plan};
use driver::workload::schedule::Arrivals;
use proto::peer::NodeName;

use super::{LoadArgs, OPEN_DEPTH};

/// The value of `--ring`: `HOST[:PORT]`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Host {
    /// As in a URL, so an IPv6 address has its brackets.
    pub(super) host: String,
    pub(super) port: Option<u16>,
}

impl Host {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let has_port = text.contains(':') && !text.ends_with(']');
        let any_port = if has_port { "" } else { ":1" };
        let name = NodeName::parse(&format!("{text}{any_port}"));
        let name = name.map_err(|_| "give HOST or HOST:PORT, and an IPv6 address in brackets")?;
        let (host, _) = name.as_str().rsplit_once(':').unwrap_or_default();
        Ok(Self {
            host: host.to_owned(),
            port: has_port.then(|| name.port()),
        })
    }

    /// The address for the native protocol.
    pub(super) fn p2p(&self) -> String {
        format!("{}:{}", self.host, self.port.unwrap_or(P2P_PORT))
    }
}

/// Gives the plan lookups and a fixed rate, unless the arguments choose them. Runs with churn and
/// without it get the same load, so that their figures can stand side by side.
pub(super) fn apply_defaults(load: &LoadArgs, plan: &mut Plan) {
    plan.mix.lookup_ratio = load.data.lookups.unwrap_or(LOOKUPS);
    if plan.load == Load::Closed {
        plan.load = Load::Open {
            rate_per_s: RATE_PER_S,
            arrivals: Arrivals::Poisson,
        };
        plan.depth = load.pace.depth.map_or(OPEN_DEPTH as u32, |_| plan.depth);
    }
}

/// The rate is small, because the ring may be in service, or many nodes may share one host.
const RATE_PER_S: f64 = 500.0;
const LOOKUPS: f64 = 0.5;

/// The default of the setting `p2p_address`.
const P2P_PORT: u16 = 7501;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_needs_no_port() {
        let p2p = |text| Host::parse(text).map(|it| it.p2p()).ok();
        for (text, wanted) in [
            ("db1", "db1:7501"),
            ("db1:9", "db1:9"),
            ("[::1]", "[::1]:7501"),
        ] {
            assert_eq!(p2p(text).as_deref(), Some(wanted));
        }
        assert_eq!(["", "::1", "db1:0", "a;b"].map(p2p), [const { None }; 4]);
    }
}
