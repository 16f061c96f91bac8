//! The client sides of the protocols.

mod dht;
pub mod dialect;
mod echo;
pub mod error_kind;
pub(crate) mod homes;
mod login;
mod memcached;
pub(crate) mod native;
pub mod probe;
pub(crate) mod resp;
mod tls;

use std::sync::Arc;

use self::dht::DhtSetup;
use self::dialect::{Setup, SetupError};
use self::echo::EchoSetup;
use self::memcached::MemcachedSetup;
use self::native::NativeSetup;
use self::resp::RespSetup;
use self::tls::TlsSetup;
use crate::plan::{Plan, Protocol, credentials};
use crate::workload::dataset::Dataset;

/// Chooses the protocol of `plan`, and reads its certificates.
pub(crate) fn prepare(plan: &Plan, data: &Arc<Dataset>) -> Result<Arc<dyn Setup>, SetupError> {
    for target in &plan.targets {
        credentials::check(credentials::in_clear(plan), target).map_err(SetupError)?;
    }
    let resp = || Arc::new(RespSetup::new(plan, data));
    Ok(match (&plan.protocol, &plan.tls_ca) {
        (Protocol::Dht, _) => Arc::new(DhtSetup::new(plan, data)),
        (Protocol::Native { identity }, _) => Arc::new(NativeSetup::new(identity, plan, data)?),
        (Protocol::Resp, Some(authority)) => Arc::new(TlsSetup::new(authority, resp())?),
        (Protocol::Resp, None) => resp(),
        (Protocol::Memcached, _) => Arc::new(MemcachedSetup::new(plan, data)),
        (Protocol::Echo { frame_bytes }, _) => Arc::new(EchoSetup::new(*frame_bytes, data)),
    })
}
