//! Encodes and decodes the report of a node.

use rkyv::api::low::access;
use rkyv::rancor::Failure;

use super::decode::read_names;
use super::encode::{append, frame, names};
use super::{DecodeError, kind};
use crate::limits::PEERS_IN_MESSAGE_MAX;
use crate::message::RequestId;
use crate::message::report::{Report, Vitals};
use crate::wire;

/// The whole frame of a report. Its lists are cut to [`PEERS_IN_MESSAGE_MAX`].
#[must_use]
pub fn encode_report(request: RequestId, report: &Report) -> Vec<u8> {
    let Report { vitals, down, gone } = report;
    let body = wire::Report {
        replication: vitals.replication,
        memory_max: vitals.memory_max,
        is_full: vitals.is_full,
        certificate_end_s: vitals.certificate_end_s,
        down: &names(down),
        gone: &names(gone.keys()),
        gone_at_ms: gone.values().copied().take(PEERS_IN_MESSAGE_MAX).collect(),
    };
    let kind = match vitals.is_disk_hung {
        true => kind::HANG_REPORT,
        false => kind::REPORT,
    };
    frame(kind, request, 0, |out| append(out, &body))
}

/// Reads the body of a frame of the kind [`kind::HANG_REPORT`].
pub fn decode_hang_report(body: &[u8]) -> Result<Report, DecodeError> {
    let mut report = decode_report(body)?;
    report.vitals.is_disk_hung = true;
    Ok(report)
}

/// Reads the body of a frame of the kind [`kind::REPORT`].
pub fn decode_report(body: &[u8]) -> Result<Report, DecodeError> {
    let malformed = || DecodeError::malformed(kind::REPORT, body);
    let it = access::<wire::ArchivedReport<'_>, Failure>(body).map_err(|_| malformed())?;
    let (down, gone): (_, Vec<_>) = (read_names(&it.down)?, read_names(&it.gone)?);
    if gone.len() != it.gone_at_ms.len() {
        return Err(malformed());
    }
    Ok(Report {
        vitals: Vitals {
            replication: it.replication,
            memory_max: it.memory_max.to_native(),
            is_full: it.is_full,
            certificate_end_s: it.certificate_end_s.to_native(),
            is_disk_hung: false,
        },
        down,
        gone: gone
            .into_iter()
            .zip(it.gone_at_ms.iter().map(|at| at.to_native()))
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Frame;
    use crate::peer::NodeName;

    #[test]
    fn a_report_arrives_with_its_lists_cut_to_their_limit() {
        let host = |port| NodeName::parse(&format!("[fd00::1]:{}", 1_000 + port)).unwrap();
        let report = |hosts: u64| Report {
            vitals: Vitals {
                replication: 3,
                memory_max: 1 << 40,
                is_full: true,
                certificate_end_s: 7,
                is_disk_hung: false,
            },
            down: (0..hosts).map(host).collect(),
            gone: (0..hosts).map(|it| (host(it), it)).collect(),
        };
        for (sent, kept) in [(0, 0), (2, 2), (3_000, 256)] {
            let bytes = encode_report(RequestId(1), &report(sent));
            let frame = Frame::split(&bytes).unwrap().unwrap();
            assert_eq!(decode_report(frame.body), Ok(report(kept)));
            assert!(decode_report(&frame.body[1..]).is_err());
        }
    }
}
