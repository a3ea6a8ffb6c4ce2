//! Runs requests, each with its status and a part of its response. `UPLOAD` stands for the latest
//! upload's id.

use crate::server::Server;

pub(crate) type Script<'a> = &'a [(&'a str, u16, &'a str)];

impl Server {
    /// Runs a script. `change` may alter each request, and `check` sees each response.
    pub(crate) fn run(
        &mut self,
        script: Script<'_>,
        mut change: impl FnMut(String) -> String,
        check: impl Fn(&str, (u16, &str), String),
    ) {
        let mut upload = String::new();
        for &(request, status, part) in script {
            let response =
                self.send(&change(request.replace("UPLOAD", &upload))).unwrap_or_default();
            upload = response.split("<UploadId>").nth(1).map_or(upload, |rest| rest[..28].into());
            check(request, (status, part), response);
        }
    }

    pub(crate) fn expect(&mut self, script: Script<'_>) {
        self.run(
            script,
            |request| request,
            |request, (status, part), response| {
                assert!(
                    response.starts_with(&status.to_string()) && response.contains(part),
                    "{request}\n{response}"
                );
            },
        );
    }
}

/// Runs a script on a new server.
pub(crate) fn expect(script: Script<'_>) -> Server {
    let mut server = Server::new();
    server.expect(script);
    server
}
