//! The ring as a Graphviz graph. Solid arrows lead to first successors. A dotted arrow leads to a
//! predecessor whose first successor is another member; an ideal ring has none.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use engine::operators::member::RingMember;

use super::{share, short, shown};

pub(super) fn render(members: &[RingMember]) -> String {
    let mut graph = String::from("digraph ring {\n  layout=circo;\n  node [shape=box];\n");
    for member in members {
        let style = if member.phase == "member" {
            "solid"
        } else {
            "dashed"
        };
        let _ = writeln!(
            graph,
            "  \"{}\" [label=\"{}/{}\\n{} {}\", style={style}];",
            member.id,
            member.node,
            member.vnode,
            short(&member.id),
            member.phase,
        );
    }
    for member in members {
        if let Some(successor) = member.successors.first() {
            let _ = writeln!(graph, "  \"{}\" -> \"{}\";", member.id, successor.id);
        }
        let predecessor = member.predecessor.as_ref();
        if let Some(odd) = predecessor.filter(|other| !mirrors(members, &other.id, &member.id)) {
            let arrow = format!("\"{}\" -> \"{}\"", member.id, odd.id);
            let _ = writeln!(
                graph,
                "  {arrow} [style=dotted, tooltip=\"predecessor {}\"];",
                shown(odd)
            );
        }
    }
    graph.push_str("}\n");
    graph
}

/// The graph of the hosts. A line joins two hosts with neighbouring members, and grows with their
/// number.
pub(super) fn render_hosts(members: &[RingMember]) -> String {
    let mut graph = String::from("digraph ring {\n  layout=circo;\n  node [shape=box];\n");
    for (host, share) in share::of_hosts(members) {
        let label = format!("{host}\\n{:.1} % of the keys", share * 100.0);
        let _ = writeln!(graph, "  \"{host}\" [label=\"{label}\"];");
    }
    let mut pairs = BTreeMap::<_, f64>::new();
    for RingMember {
        node, successors, ..
    } in members
    {
        if let Some(next) = successors.first().filter(|it| it.node != *node) {
            *pairs
                .entry((node.min(&next.node), node.max(&next.node)))
                .or_default() += 1.0;
        }
    }
    for ((one, other), count) in pairs {
        let style = format!("dir=none, color=gray, penwidth={:.1}", count.sqrt() / 2.0);
        let _ = writeln!(graph, "  \"{one}\" -> \"{other}\" [{style}];");
    }
    graph + "}\n"
}

/// Whether the first successor of `from` is `to`.
fn mirrors(members: &[RingMember], from: &str, to: &str) -> bool {
    let from = members.iter().find(|member| member.id == from);
    from.and_then(|member| member.successors.first())
        .is_some_and(|first| first.id == to)
}

#[cfg(test)]
mod tests {
    use super::super::check::tests::member;
    use super::*;

    #[test]
    fn a_predecessor_without_mirror_is_dotted() {
        let mut members = [member(1, 3, &[2]), member(2, 1, &[3]), member(3, 2, &[1])];
        assert!(!render(&members).contains("dotted"));
        members[1].predecessor = members[0].predecessor.clone();
        let graph = render(&members);
        assert_eq!(graph.matches("dotted").count(), 1, "{graph}");
    }
}
