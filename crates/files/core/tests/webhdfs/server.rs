//! Runs operations as a server does, with one chunk for each upload. `hdfs` is the superuser and the default user.
//! `alice` and `bob` are in the group `staff`.

use quorate_contracts::NodeId;
use quorate_files::webhdfs::{
    Checksum, Context, Listing, Location, Operation, Request, Response, Settings, opened,
};
use quorate_namespace::{Answer, Caller, Command, Edit, Extent, Namespace, Outcome, Query};

/// One second before the end of 29 February 2024. Each request takes a millisecond.
const START_MS: i64 = 1_709_251_199_000;

#[derive(Default)]
pub(crate) struct Server {
    namespace: Namespace,
    chunks: Vec<Vec<u8>>,
    requests: i64,
}

impl Server {
    /// Sends a request for a target below `/webhdfs/v1`, and follows a redirect.
    pub(crate) fn call(&mut self, method: &str, target: &str, body: &[u8]) -> Response {
        match self.serve(method, &format!("/webhdfs/v1{target}"), body) {
            Response { status: 307, location: Some(url), .. } => {
                assert!(url.bytes().all(|byte| byte.is_ascii_graphic()), "{url}");
                self.serve(method, url.strip_prefix("http://files:9870").unwrap(), body)
            }
            response => response,
        }
    }

    fn serve(&mut self, method: &str, target: &str, body: &[u8]) -> Response {
        let request = Request::parse(method, target);
        let user = request.user().unwrap_or("hdfs");
        let groups = Vec::from_iter(matches!(user, "alice" | "bob").then(|| "staff".to_owned()));
        let caller = Caller { user: user.to_owned(), groups, superuser: user == "hdfs" };
        self.requests += 1;
        let unix_ms = START_MS + self.requests;
        let settings = &Settings::default();
        let context = Context { caller, unix_ms, tls: false, host: "files:9870", settings };
        self.run(request.operation(context), body).unwrap_or_else(|refusal| refusal)
    }

    fn run(&mut self, operation: Operation, body: &[u8]) -> Result<Response, Response> {
        Ok(match operation {
            Operation::Respond(response) => response,
            Operation::Query(query, form) => form.reply(self.namespace.query(&query)),
            Operation::List(query) => self.list(query)?,
            Operation::Edit(edit, form) => form.reply(self.execute(edit.into())),
            Operation::Upload(edit, form) | Operation::Record(edit, form) => {
                form.reply(self.upload(edit, body))
            }
            Operation::Open(query) => Response::json(self.read(&query)?.0),
            Operation::Checksum(query) => {
                let (bytes, block_size) = self.read(&query)?;
                let mut checksum = Checksum::new(block_size);
                bytes.chunks(700).for_each(|piece| checksum.update(piece));
                checksum.finish()
            }
            Operation::Locations(query, form) => {
                let Answer::Slice(slice) = self.namespace.query(&query)? else { panic!() };
                let replica =
                    Location { node: NodeId(2), host: "n2".into(), port: 7401, rack: "r".into() };
                form.reply(&slice, &|_| vec![replica.clone()])
            }
            Operation::Capacity => Response::capacity(1, 2),
            other => Response::json(format!("{other:?}").into()),
        })
    }

    fn execute(&mut self, command: Command) -> Outcome {
        self.namespace.execute(&command)
    }

    /// Applies the edit even if the admission query already gives its outcome, and checks that the
    /// two results agree.
    fn upload(&mut self, mut edit: Edit, body: &[u8]) -> Outcome {
        let early = self.namespace.query(&Query::admit(&edit));
        let chunk = self.namespace.next_chunk_id();
        self.execute(Command::Allocate { replication: 1 })?;
        self.chunks.push(body.to_vec());
        edit.set_extents(vec![Extent { chunk, offset: 0, length: body.len() as u32 }]);
        let outcome = self.execute(edit.into());
        if !matches!(early, Ok(Answer::Admitted { .. })) {
            assert_eq!(early.ok(), outcome.clone().ok().map(Answer::Repeated));
        }
        outcome
    }

    fn list(&self, first: Query) -> Result<Response, Response> {
        let mut listing = Listing::default();
        let mut body = Vec::new();
        let mut next = Some(first);
        while let Some(query) = next {
            let answer = self.namespace.query(&query)?;
            body.extend(listing.page(&answer));
            next = query.next_page(&answer);
        }
        Ok(Response::json(body))
    }

    fn read(&self, query: &Query) -> Result<(Vec<u8>, u64), Response> {
        let slice = opened(query, self.namespace.query(query))?;
        let bytes = slice.extents.iter().flat_map(|extent| {
            &self.chunks[extent.chunk.0 as usize - 1][extent.offset as usize..extent.end() as usize]
        });
        Ok((bytes.copied().collect(), slice.block_size))
    }
}
