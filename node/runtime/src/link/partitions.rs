//! Network partitions for experiments. A file names the blocked directions, one on each line:
//! `FROM > TO`, where `*` stands for all nodes. The relay of a link holds their bytes back until the
//! line is gone, as TCP would send them again.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use proto::peer::NodeName;
use tokio::sync::watch;

#[derive(PartialEq, Eq, Debug, Default)]
pub(super) struct Partitions(Vec<[Option<NodeName>; 2]>);

impl Partitions {
    pub(super) fn blocks(&self, from: &NodeName, to: &NodeName) -> bool {
        let is = |end: &Option<NodeName>, name| end.as_ref().is_none_or(|it| it == name);
        self.0
            .iter()
            .any(|[one, other]| is(one, from) && is(other, to))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let end = |word: &str| match word.trim() {
            "*" => Ok(None),
            name => NodeName::parse(name).map(Some).map_err(|it| it.to_string()),
        };
        let direction = |line: &str| match line.split_once('>') {
            Some((from, to)) => Ok([end(from)?, end(to)?]),
            None => Err("it is not `FROM > TO`".to_owned()),
        };
        let lines = text.lines().map(|it| it.split('#').next().unwrap_or(it));
        let filled = lines.zip(1..).filter(|(line, _)| !line.trim().is_empty());
        let directions = filled
            .map(|(line, number)| direction(line).map_err(|why| format!("line {number}: {why}")));
        directions.collect::<Result<_, _>>().map(Self)
    }
}

/// Reads the file again and again, and tells its changes. A missing file blocks nothing, and a wrong
/// one changes nothing.
pub(super) async fn follow(path: PathBuf, news: watch::Sender<Partitions>) {
    let mut last_error = None;
    loop {
        let read = match input::text(&path) {
            Ok(text) => Partitions::parse(&text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Partitions::default()),
            Err(error) => Err(error.to_string()),
        };
        let error = read.as_ref().err().cloned();
        if let Some(why) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(
                "partition_file {}: {why}; the partitions stay as they were",
                path.display()
            );
        }
        last_error = error;
        if let Some(new) = read.ok().filter(|it| *it != *news.borrow()) {
            news.send_replace(new);
        }
        tokio::time::sleep(POLL).await;
    }
}

const POLL: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_blocks_one_direction_and_a_wrong_one_is_named() {
        let [a, b, c] = ["a:1", "b:1", "c:1"].map(|it| NodeName::parse(it).unwrap());
        let partitions =
            Partitions::parse("# a test\r\nA:1>b:1\r\n\r\n c:1 > * # all\r\n").unwrap();
        assert!(partitions.blocks(&a, &b) && partitions.blocks(&c, &a));
        assert!(!partitions.blocks(&b, &a) && !partitions.blocks(&a, &c));
        for (text, why) in [
            ("\na:1 b:1", "line 2: it is not"),
            ("a > *", "there is no port"),
        ] {
            assert!(Partitions::parse(text).unwrap_err().contains(why));
        }
    }
}
