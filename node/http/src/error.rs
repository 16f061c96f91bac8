//! The reasons why a request gets no response.

use std::io::{self, ErrorKind};
use std::time::Duration;

use http_body_util::LengthLimitError;

/// The messages leave it to the caller to name the server.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot form the request: {0}")]
    Request(hyper::http::Error),
    /// The request was not sent.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("no answer within {0:?}")]
    Deadline(Duration),
    #[error("the connection broke: {0}")]
    Broken(io::Error),
    #[error("the server does not speak HTTP")]
    NotHttp,
    #[error("the server does not speak TLS")]
    NotTls,
    #[error("the server's certificate is not trusted: {0}")]
    Untrusted(String),
    #[error("the server refuses the TLS handshake: {0}")]
    Refused(String),
    #[error("the answer is larger than {} MiB", crate::RESPONSE_BYTES_MAX >> 20)]
    TooLong,
    /// The server has refused the request, which lacked the password.
    #[error("the server needs the password, and {0}")]
    Withheld(crate::password::Withheld),
}

impl Error {
    /// Classifies an error of hyper or of the stream by its cause.
    pub(crate) fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        let of_stream = error.downcast_ref::<io::Error>();
        match of_stream.and_then(|it| it.get_ref()?.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(why)) => Self::Untrusted(why.to_string()),
            Some(rustls::Error::AlertReceived(alert)) => Self::Refused(format!("{alert:?}")),
            Some(rustls::Error::InvalidMessage(_)) => Self::NotTls,
            _ if error.is::<LengthLimitError>() => Self::TooLong,
            _ if error.downcast_ref().is_some_and(hyper::Error::is_parse) => Self::NotHttp,
            _ => error.source().map(Self::of).unwrap_or_else(|| {
                let kind = of_stream.map_or(ErrorKind::InvalidData, io::Error::kind);
                Self::Broken(io::Error::new(kind, error.to_string()))
            }),
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Connect(error) | Error::Broken(error) => error,
            Error::Deadline(_) => Self::new(ErrorKind::TimedOut, error),
            Error::Withheld(_) => Self::new(ErrorKind::PermissionDenied, error),
            _ => Self::new(ErrorKind::InvalidData, error),
        }
    }
}
