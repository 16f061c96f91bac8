//! Checks certificates, addresses and the data folder before any thread of the node starts.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;

use data::folder::{DataFolder, DataFolderError};
use files::config::Config;
use files::trust::Identity;

use super::Current;
use super::worker::Listeners;
use crate::admission::rate_limits::Service;
use crate::error::ServeError;
use crate::io::descriptors::ConnectionsMax;
use crate::io::driver::DriverChoice;
use crate::io::{driver, listen};

/// The results of the checks, with which the node starts.
pub(crate) struct Prepared {
    pub(crate) current: Arc<Current>,
    pub(crate) choice: DriverChoice,
    pub(crate) connections_max: ConnectionsMax,
    pub(crate) listeners: Vec<Listeners>,
    pub(crate) http: Vec<(Service, TcpListener)>,
    /// Without a data folder, records are in memory only.
    pub(crate) data: Option<DataFolder>,
}

/// Checks everything, binds the addresses and locks the data folder.
pub(crate) fn prepare(config: &Config) -> Result<Prepared, ServeError> {
    let identity = Identity::of_node(config)?;
    let choice = driver::choose(config.io_driver);
    let choice = choice.map_err(|error| ServeError::driver(config, error))?;
    let shards = usize::from(config.shards.max(1));
    let connections_max = ConnectionsMax::of_process(config)
        .map_err(|error| super::system("raising the limit of open files", error))?;
    let api = bind(config, "api_address", config.api_address, shards)?;
    let p2p = bind(config, "p2p_address", config.p2p_address, shards)?;
    let open_http = |address| open(config, "http_address", address, Service::Http);
    let for_others = config.http_address.map(open_http).transpose()?;
    let open_admin = || {
        open(
            config,
            "admin_address",
            config.admin_address,
            Service::Admin,
        )
    };
    let admin = (!config.may_move("admin_address"))
        .then(open_admin)
        .transpose()?;
    let bind_resp = || bind_or_move(config, "resp_address", config.resp_address, shards);
    let bind_cluster = || bind_or_move(config, "cluster_address", config.cluster_address, shards);
    // A port that may move must not take the place of one that was asked for.
    let ((resp_address, resp), (cluster_address, cluster)) = if config.may_move("cluster_address") {
        (bind_resp()?, bind_cluster()?)
    } else {
        let cluster = bind_cluster()?;
        (bind_resp()?, cluster)
    };
    let (admin_address, mut http) = admin.map_or_else(open_admin, Ok)?;
    http.extend(for_others.into_iter().flat_map(|(_, listeners)| listeners));
    let doors = [
        ("api_address", &api),
        ("resp_address", &resp),
        ("cluster_address", &cluster),
    ];
    for (key, sockets) in doors {
        let limited = sockets.iter().try_for_each(listen::limit_unread);
        limited.map_err(|error| ServeError::bind(config, key, error))?;
    }
    let sockets = api.into_iter().zip(resp).zip(cluster).zip(p2p);
    let listeners = sockets.map(|(((api, resp), cluster), p2p)| Listeners {
        api: config.trusts_local_clients.then_some(api),
        resp,
        cluster,
        p2p,
    });
    let listeners = listeners.collect();
    // The data folder comes last, because opening it may create it: a node that does not start
    // leaves no folder behind.
    let data = config.data_dir.as_deref().map(|path| data(config, path));
    let data = data.transpose()?;
    Ok(Prepared {
        current: Arc::new(Current {
            config: Config {
                admin_address,
                resp_address,
                cluster_address,
                virtual_nodes: data
                    .as_ref()
                    .map_or(config.virtual_nodes, |it| it.manifest().places(config)),
                ..config.clone()
            },
            identity,
        }),
        choice,
        connections_max,
        listeners,
        http,
        data,
    })
}

fn data(config: &Config, path: &Path) -> Result<DataFolder, ServeError> {
    DataFolder::open(path, config).map_err(|error| {
        // An existing folder may have values, which another one would lack.
        let exists =
            matches!(error, DataFolderError::Elsewhere { .. }) || path.try_exists().unwrap_or(true);
        let error = ServeError::data(config, error);
        match config.is_named("data_dir") || exists {
            true => error,
            false => ServeError::DefaultDataDir(Box::new(error)),
        }
    })
}

fn open(
    config: &Config,
    key: &'static str,
    address: SocketAddr,
    service: Service,
) -> Result<(SocketAddr, Vec<(Service, TcpListener)>), ServeError> {
    let (address, bound) = bind_or_move(config, key, address, 1)?;
    let opened = bound.iter().try_for_each(listen::open);
    opened.map_err(|error| ServeError::bind(config, key, error))?;
    Ok((address, bound.into_iter().map(|it| (service, it)).collect()))
}

/// Binds a port. If it [may move](Config::may_move) and is taken, a free one replaces it, to which other
/// nodes can still send clients of Redis Cluster.
fn bind_or_move(
    config: &Config,
    key: &'static str,
    address: SocketAddr,
    count: usize,
) -> Result<(SocketAddr, Vec<TcpListener>), ServeError> {
    let failed = |error| ServeError::bind(config, key, error);
    match listen::bind(address, count) {
        Err(error) if error.kind() == ErrorKind::AddrInUse && config.may_move(key) => {
            let sockets = bind(config, key, SocketAddr::new(address.ip(), 0), count)?;
            let free = sockets[0].local_addr().map_err(failed)?;
            tracing::warn!("{address} is in use: taking {free}; set {key} to get a fixed port");
            Ok((free, sockets))
        }
        bound => Ok((address, bound.map_err(failed)?)),
    }
}

fn bind(
    config: &Config,
    key: &'static str,
    address: SocketAddr,
    count: usize,
) -> Result<Vec<TcpListener>, ServeError> {
    listen::bind(address, count).map_err(|error| ServeError::bind(config, key, error))
}
