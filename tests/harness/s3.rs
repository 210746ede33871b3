//! A minimal S3 server on loopback: one bucket, in memory, with the faults that a test injects.
//!
//! It implements what backups use: put, get, head, delete and list. It knows one access key and doesn't check
//! signatures; `cluster/backup.rs` has a complete server for that.

use std::{
    collections::{BTreeMap, VecDeque},
    future::pending,
    io, mem,
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};

const BUCKET: &str = "money";
const ACCESS_KEY: &str = "shop";
const PAGE_OBJECTS: usize = 1_000;

/// A fault of one put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageFault {
    /// The connection breaks after half of the object.
    CutOff,
    /// 503, as busy services answer.
    Busy,
    /// Half of the object is stored, and success is reported.
    Halved,
    /// 501, the response of a service that doesn't support the checksum header.
    NotImplemented,
}

/// The server. It ends with the runtime that it was started on.
pub struct Storage {
    address: String,
    bucket: Arc<Mutex<Bucket>>,
}

impl Storage {
    pub async fn start() -> Storage {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let address = listener.local_addr().expect("the listener is bound").to_string();
        let bucket = Arc::new(Mutex::new(Bucket::default()));
        let served_bucket = bucket.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, served_bucket.clone()));
            }
        });
        Storage { address, bucket }
    }

    /// Returns the environment variables of a command that uses this server.
    pub fn environment(&self) -> [(&'static str, String); 5] {
        [
            ("AWS_ENDPOINT", format!("http://{}", self.address)),
            ("AWS_ALLOW_HTTP", "true".into()),
            ("AWS_REGION", "us-east-1".into()),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY.into()),
            ("AWS_SECRET_ACCESS_KEY", "whatever".into()),
        ]
    }

    /// Injects faults into the next puts, one into each.
    pub fn inject(&self, faults: impl IntoIterator<Item = StorageFault>) {
        lock(&self.bucket).faults.extend(faults);
    }

    /// Returns the number of injected faults that have not happened yet.
    pub fn faults_left(&self) -> usize {
        lock(&self.bucket).faults.len()
    }

    /// Never responds to requests with this method that arrive while the bucket has at least `objects_min` objects.
    pub fn hang(&self, method: &'static str, objects_min: usize) {
        lock(&self.bucket).hang = Some(Hang { method, objects_min, path_prefix: String::new() });
    }

    /// Never responds to requests with this method for the objects whose keys begin with `prefix`.
    pub fn hang_under(&self, method: &'static str, prefix: &str) {
        lock(&self.bucket).hang = Some(Hang { method, objects_min: 0, path_prefix: format!("{BUCKET}/{prefix}") });
    }

    /// Stores empty objects.
    pub fn insert(&self, keys: impl IntoIterator<Item = String>) {
        lock(&self.bucket).objects.extend(keys.into_iter().map(|key| (key, Vec::new())));
    }

    pub fn remove(&self, key: &str) {
        lock(&self.bucket).objects.remove(key);
    }

    /// Returns the method of each request that was answered since the last call. A page of a listing counts as `LIST`.
    pub fn take_requests(&self) -> Vec<String> {
        mem::take(&mut lock(&self.bucket).requests)
    }

    /// Responds to all new requests again.
    pub fn stop_hanging(&self) {
        lock(&self.bucket).hang = None;
    }

    /// Returns how many requests [`Storage::hang`] has left without a response.
    pub fn unanswered_count(&self) -> usize {
        lock(&self.bucket).unanswered_count
    }

    pub fn objects_count(&self) -> usize {
        lock(&self.bucket).objects.len()
    }
}

/// The stored objects, and the faults that are still to come.
#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Vec<u8>>,
    faults: VecDeque<StorageFault>,
    hang: Option<Hang>,
    unanswered_count: usize,
    requests: Vec<String>,
}

/// The requests that get no response: see [`Storage::hang`].
struct Hang {
    method: &'static str,
    objects_min: usize,
    path_prefix: String,
}

/// What the server needs of a request's first line and headers.
struct RequestHead {
    method: String,
    /// The bucket and the object's key, without a leading slash.
    path: String,
    query: String,
    body_bytes: usize,
    has_access_key: bool,
}

struct Response {
    status: &'static str,
    body: Vec<u8>,
}

fn lock(bucket: &Mutex<Bucket>) -> MutexGuard<'_, Bucket> {
    bucket.lock().expect("the lock is not poisoned")
}

/// Serves the requests of one connection. An error means that the client has closed the connection.
async fn serve(stream: TcpStream, bucket: Arc<Mutex<Bucket>>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let request = RequestHead::read(&mut stream).await?;
        let is_cut_off = lock(&bucket).take_cut_off(&request);
        let body_bytes = if is_cut_off { request.body_bytes / 2 } else { request.body_bytes };
        let mut body = vec![0; body_bytes];
        stream.read_exact(&mut body).await?;

        let hangs = lock(&bucket).hangs(&request);
        if hangs {
            lock(&bucket).unanswered_count += 1;
            return pending().await;
        }
        if is_cut_off {
            return Ok(());
        }

        let response = lock(&bucket).respond(&request, body);
        stream.get_mut().write_all(&response.encode(&request)).await?;
    }
}

impl Bucket {
    /// Returns whether the next fault cuts this request off, and removes the fault if so.
    fn take_cut_off(&mut self, request: &RequestHead) -> bool {
        let is_cut_off = request.method == "PUT" && self.faults.front() == Some(&StorageFault::CutOff);
        if is_cut_off {
            self.faults.pop_front();
        }
        is_cut_off
    }

    fn hangs(&self, request: &RequestHead) -> bool {
        let Some(hang) = &self.hang else { return false };
        request.method == hang.method
            && self.objects.len() >= hang.objects_min
            && request.path.starts_with(&hang.path_prefix)
    }

    fn respond(&mut self, request: &RequestHead, body: Vec<u8>) -> Response {
        if !request.has_access_key {
            return Response::error("403 Forbidden", "InvalidAccessKeyId");
        }
        let (bucket, key) = request.path.split_once('/').unwrap_or((&request.path, ""));
        if bucket != BUCKET {
            return Response::error("404 Not Found", "NoSuchBucket");
        }

        self.requests.push(if key.is_empty() { "LIST".to_owned() } else { request.method.clone() });
        match request.method.as_str() {
            "PUT" => self.put(key, body),
            "GET" if key.is_empty() => self.list(&request.query),
            "GET" | "HEAD" => match self.objects.get(key) {
                Some(object) => Response::ok(object.clone()),
                None => Response::error("404 Not Found", "NoSuchKey"),
            },
            "DELETE" => {
                self.objects.remove(key);
                Response { status: "204 No Content", body: Vec::new() }
            }
            _ => Response::error("405 Method Not Allowed", "MethodNotAllowed"),
        }
    }

    /// Stores an object whose body has arrived completely, and uses up the next fault.
    fn put(&mut self, key: &str, mut object: Vec<u8>) -> Response {
        match self.faults.pop_front() {
            Some(StorageFault::Busy) => return Response::error("503 Service Unavailable", "SlowDown"),
            Some(StorageFault::NotImplemented) => return Response::error("501 Not Implemented", "NotImplemented"),
            Some(StorageFault::Halved) => object.truncate(object.len() / 2),
            Some(StorageFault::CutOff) | None => {}
        }
        self.objects.insert(key.to_owned(), object);
        Response::ok(Vec::new())
    }

    /// Lists one page of the objects with the query's prefix.
    fn list(&self, query: &str) -> Response {
        let parameter = |name: &str| {
            let value = query.split('&').find_map(|parameter| parameter.strip_prefix(name));
            value.unwrap_or_default().replace("%2F", "/")
        };
        let prefix = parameter("prefix=");
        let after = parameter("continuation-token=").max(parameter("start-after=")).max(prefix.clone());
        let later = self.objects.range((Bound::Excluded(after), Bound::Unbounded));

        let mut contents = String::new();
        let mut truncation = "<IsTruncated>false</IsTruncated>".to_owned();
        for (position, (key, object)) in
            later.take_while(|(key, _)| key.starts_with(&prefix)).take(PAGE_OBJECTS).enumerate()
        {
            if position + 1 == PAGE_OBJECTS {
                truncation =
                    format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{key}</NextContinuationToken>");
            }
            let size = object.len();
            contents += &format!(
                "<Contents><Key>{key}</Key><Size>{size}</Size><ETag>\"1\"</ETag>\
                 <LastModified>2026-11-23T08:00:00.000Z</LastModified></Contents>"
            );
        }
        let listing = format!(
            "<ListBucketResult><Name>{BUCKET}</Name><Prefix>{prefix}</Prefix>\
             {truncation}{contents}</ListBucketResult>"
        );
        Response::ok(listing.into_bytes())
    }
}

impl RequestHead {
    /// Reads a request up to the empty line before its body.
    async fn read(stream: &mut BufReader<TcpStream>) -> io::Result<RequestHead> {
        let request_line = read_line(stream).await?;
        let mut words = request_line.split(' ');
        let method = words.next().unwrap_or_default();
        let target = words.next().unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut head = RequestHead {
            method: method.to_owned(),
            path: path.trim_start_matches('/').to_owned(),
            query: query.to_owned(),
            body_bytes: 0,
            has_access_key: false,
        };

        loop {
            let line = read_line(stream).await?;
            if line.is_empty() {
                return Ok(head);
            }
            let Some((name, value)) = line.split_once(": ") else { continue };
            if name.eq_ignore_ascii_case("content-length") {
                head.body_bytes = value.parse().unwrap_or(0);
            } else if name.eq_ignore_ascii_case("authorization") {
                head.has_access_key = value.contains(&format!("Credential={ACCESS_KEY}/"));
            }
        }
    }
}

/// Reads a line, and returns it without its line break.
async fn read_line(stream: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut line = String::new();
    match stream.read_line(&mut line).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line.trim_end().to_owned()),
    }
}

impl Response {
    fn ok(body: Vec<u8>) -> Response {
        Response { status: "200 OK", body }
    }

    fn error(status: &'static str, code: &str) -> Response {
        let body = format!("<Error><Code>{code}</Code><Message>{code}</Message></Error>");
        Response { status, body: body.into_bytes() }
    }

    fn encode(&self, request: &RequestHead) -> Vec<u8> {
        let head = format!(
            "HTTP/1.1 {}\r\n\
             content-length: {}\r\n\
             etag: \"1\"\r\n\
             last-modified: Mon, 23 Nov 2026 08:00:00 GMT\r\n\r\n",
            self.status,
            self.body.len()
        );
        let mut bytes = head.into_bytes();
        if request.method != "HEAD" {
            bytes.extend_from_slice(&self.body);
        }
        bytes
    }
}
