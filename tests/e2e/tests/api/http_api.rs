//! Values over HTTP for programs: the description of all pages, and the rights of clients.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::http::{self, Reply};
use harness::ports;
use proto::id::Id;
use rustix::process::Signal;
use serde_json::Value;

/// Sends each request in the description, made of its examples. The answer must be among those that
/// the description has, with its headers.
#[test]
fn the_description_of_the_pages_is_true() {
    let ring = RingBuilder::new(3).growing_to(4).dev();
    let admin = ring.nodes[0].admin;
    let description = http::send(admin, "GET /openapi.json", "\r\n").json();
    let paths = description["paths"].as_object().expect("paths");
    let mut requests = Vec::new();
    for (path, item) in paths {
        // The requests that start, end or pause nodes come last.
        let last = ["/fleet", "/leave", "/fleet/{index}/{action}"];
        let rank = last.iter().position(|it| it == path).map_or(0, |at| at + 1);
        let methods = METHODS.iter().enumerate();
        let methods = methods.filter(|(_, method)| item.get(method).is_some());
        requests.extend(methods.map(|(at, method)| (rank, path.as_str(), at, *method)));
    }
    assert!(requests.len() >= 20, "{requests:?}");
    requests.sort_unstable();
    for (_, path, _, method) in requests {
        let server = if paths[path].get("servers").is_some() {
            ring.page()
        } else {
            admin
        };
        let (request, rest) = example(&description, path, method);
        let reply = http::send(server, &request, &rest);
        let responses = &paths[path][method]["responses"];
        let described = resolve(&description, &responses[reply.status.to_string()]);
        assert!(
            reply.status < 500 && described.is_object(),
            "{request}: {reply:?}"
        );
        let types = described["content"].as_object();
        let has_type = |name: &String| reply.head.contains(&format!("content-type: {name}"));
        let is_described = types.is_none_or(|types| types.keys().any(has_type));
        let headers = described["headers"].as_object().into_iter().flatten();
        let is_there = |(name, _): (&String, _)| {
            let line = format!("\n{}: ", name.to_lowercase());
            reply.head.contains(&line)
        };
        assert!(
            is_described && headers.clone().all(is_there),
            "{request}: {reply:?}"
        );
        let schema = &described["content"]["application/json"]["schema"];
        assert!(
            fits(&description, schema, &reply.json()),
            "{request}: {reply:?}"
        );
    }
}

#[test]
fn every_page_is_described() {
    let http = ports::reserve(1);
    let node = RingBuilder::new(1)
        .set(&[&format!("http_address = 127.0.0.1:{http}")])
        .single();
    let description = http::send(node.plan.admin(), "GET /openapi.json", "\r\n").json();
    let described = description["paths"].as_object().expect("paths");
    for (server, least) in [(node.plan.admin(), 12), (([127, 0, 0, 1], http).into(), 3)] {
        let unknown = http::send(server, "GET /nowhere", "\r\n");
        assert_eq!(unknown.status, 404);
        let words = unknown.body.split([' ', ',', '\n']);
        let known: BTreeSet<&str> = words.filter(|word| word.starts_with('/')).collect();
        assert!(known.len() >= least, "{known:?}");
        for path in known {
            assert!(described.contains_key(path), "{path} is not described");
        }
    }
}

#[test]
fn answers_to_writes_name_the_number_of_hosts() {
    let ring = RingBuilder::new(2).set(&["minority = serve"]).dev();
    let hosts = |request: &str| {
        let body = "Content-Length: 5\r\n\r\napple";
        let reply = http::send(ring.nodes[0].admin, request, body);
        let mut lines = reply.head.lines();
        let hosts = lines.find_map(|line| line.strip_prefix("chordite-hosts: "));
        hosts.map(str::to_owned)
    };
    for request in ["PUT /kv/fruit", "DELETE /kv/fruit", "POST /kv/fruit"] {
        assert_eq!(hosts(request).as_deref(), Some("2"), "{request}");
    }
    ring.kill(1);
    deadline::until("one host is enough", secs(30), || {
        (hosts("PUT /kv/fruit")? == "1").then_some(())
    });
}

/// Regression: the node closed the connection while the client still sent the value, and the client
/// lost the answer.
#[test]
fn a_client_that_sends_all_of_a_long_value_gets_the_refusal() {
    let node = RingBuilder::new(1).single();
    let mut stream = TcpStream::connect(node.plan.admin()).expect("a connection");
    let value = vec![0; 4 << 20];
    let length = value.len();
    let head = format!("PUT /kv/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("it is open");
    stream.peek(&mut [0]).expect("the node refuses the value");
    stream.write_all(&value).expect("the node reads on");
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer).expect("text");
    assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
}

#[test]
fn clients_have_the_rights_of_their_users() {
    let hash = |password: &str| Id::digest(&[password.as_bytes()]).to_string();
    let users = format!("ann:read:{}, bob:write:{}", hash("one"), hash("two"));
    let port = ports::reserve(1);
    let settings = [
        format!("http_address = 127.0.0.1:{port}"),
        format!("requirepass = {users}"),
    ];
    let node = RingBuilder::new(1)
        .set(&settings.each_ref().map(String::as_str))
        .single();
    let http = ([127, 0, 0, 1], port).into();
    let ask = |request: &str, password: &str| -> Reply {
        let sent = format!("Authorization: Bearer {password}\r\nContent-Length: 5\r\n\r\napple");
        http::send(http, request, &sent)
    };
    assert_eq!(ask("PUT /kv/fruit", "one").status, 403);
    assert_eq!(ask("PUT /kv/fruit", "two").status, 200);
    assert_eq!(ask("GET /kv/fruit", "one").body, "apple");
    let unknown = http::send(http, "GET /kv/fruit", "\r\n");
    assert_eq!(unknown.status, 401);
    assert!(
        unknown.head.contains("www-authenticate: Bearer"),
        "{unknown:?}"
    );
    assert_eq!(ask("GET /kv/fruit", "three").status, 401);
    assert_eq!(
        ask("GET /status", "two").status,
        404,
        "a page for operators"
    );
    // An operator on this host needs no password.
    let value = http::send(node.plan.admin(), "GET /kv/fruit", "\r\n");
    assert_eq!(value.body, "apple");
}

/// Regression: a user who was removed went on to see each new value.
#[test]
fn a_name_may_end_with_watch() {
    let node = RingBuilder::new(1).single();
    for name in ["watch", "wrist%2Fwatch"] {
        let send =
            |method, rest| http::send(node.plan.admin(), &format!("{method} /kv/{name}"), rest);
        assert_eq!(send("PUT", "Content-Length: 4\r\n\r\ngold").status, 200);
        assert_eq!(send("GET", "\r\n").body, "gold");
    }
    let refused = http::send(node.plan.admin(), "DELETE /kv/wrist/watch", "\r\n");
    assert_eq!(refused.status, 400);
}

#[test]
fn a_client_that_watches_a_key_has_to_ask_again_when_users_change() {
    let hash = |password: &str| Id::digest(&[password.as_bytes()]).to_string();
    let port = ports::reserve(1);
    let [before, after] = ["one", "two"].map(|password| {
        let hash = hash(password);
        format!("http_address = 127.0.0.1:{port}\nrequirepass = ann:read:{hash}")
    });
    let node = RingBuilder::new(1).set(&[&before]).single();
    let mut watcher = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    watcher.set_read_timeout(Some(secs(20))).expect("a limit");
    let request = "GET /kv/fruit?watch=1 HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\
                   Authorization: Bearer one\r\n\r\n";
    watcher.write_all(request.as_bytes()).expect("it is sent");
    let mut lines = BufReader::new(watcher).lines().map_while(Result::ok);
    assert!(lines.any(|line| line == "event: absent"));
    let ini = node.plan.ini().replace(&before, &after);
    fs::write(node.plan.ini_path(), ini).expect("the work folder is writable");
    node.process.signal(Signal::HUP);
    node.wait_log(&["reloaded", "requirepass"]);
    // The stream ends, so there is a last line.
    let rest: Vec<String> = lines.collect();
    assert!(
        !rest.iter().any(|line| line.starts_with("event")),
        "{rest:?}"
    );
}

/// The first line of a request and what follows in it, with the examples of the description.
fn example(description: &Value, path: &str, method: &str) -> (String, String) {
    let item = &description["paths"][path];
    let mut line = path.to_owned();
    for parameter in item["parameters"].as_array().into_iter().flatten() {
        let parameter = resolve(description, parameter);
        if parameter["in"] == "path" {
            let name = parameter["name"].as_str().expect("a name");
            let example = parameter["example"].to_string();
            line = line.replace(&format!("{{{name}}}"), example.trim_matches('"'));
        }
    }
    let content = &item[method]["requestBody"]["content"]["application/octet-stream"];
    let body = content["example"].as_str().unwrap_or_default();
    let rest = format!("Content-Length: {}\r\n\r\n{body}", body.len());
    (format!("{} {line}", method.to_uppercase()), rest)
}

/// Whether a value has the type of its schema and all fields that the schema requires.
fn fits(description: &Value, schema: &Value, value: &Value) -> bool {
    let schema = resolve(description, schema);
    if schema["nullable"] == true && value.is_null() {
        return true;
    }
    let has_type = match schema["type"].as_str() {
        Some("object") => value.is_object(),
        Some("array") => value.is_array(),
        Some("string") => value.is_string(),
        Some("integer") => value.is_u64(),
        _ => true,
    };
    let required = schema["required"].as_array().into_iter().flatten();
    let mut required = required.filter_map(Value::as_str);
    let properties = schema["properties"].as_object().into_iter().flatten();
    let mut there = properties.filter_map(|(name, schema)| Some((schema, value.get(name)?)));
    let mut items = value.as_array().into_iter().flatten();
    has_type
        && required.all(|name| value.get(name).is_some())
        && there.all(|(schema, value)| fits(description, schema, value))
        && items.all(|item| fits(description, &schema["items"], item))
}

/// The part of the description that `value` refers to, or `value` itself.
fn resolve<'a>(description: &'a Value, value: &'a Value) -> &'a Value {
    let reference = value["$ref"].as_str().and_then(|it| it.strip_prefix('#'));
    let found = reference.and_then(|reference| description.pointer(reference));
    found.unwrap_or(value)
}

/// The methods, in an order in which there is a value to read and to delete.
const METHODS: [&str; 5] = ["post", "put", "get", "head", "delete"];
