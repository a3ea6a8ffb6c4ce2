//! Validates `HOST:PORT` addresses in the configuration and on the command line.

pub use quorate_roster::host_of;

/// Checks that `text` is a single host name or IP address followed by a port. The name is not
/// resolved.
pub fn check_address(text: &str) -> Result<(), &'static str> {
    match text.rsplit_once(':') {
        _ if text.contains(',') => Err("it contains a comma; write a single address as HOST:PORT"),
        _ if text.contains(char::is_whitespace) => Err("it contains a space"),
        None => Err("the port is missing; write HOST:PORT"),
        Some(("", _)) => Err("the host is missing; write HOST:PORT"),
        Some((_, port)) if port.parse::<u16>().is_err() => {
            Err("the port must be a number up to 65535")
        }
        Some(_) => Ok(()),
    }
}

/// Converts a listen address into one that other hosts can connect to, by replacing a wildcard IP
/// address with the member's host.
pub fn reachable(listens: &str, member: &str) -> String {
    let everywhere =
        listens.parse().ok().filter(|at: &std::net::SocketAddr| at.ip().is_unspecified());
    match (everywhere, member.rsplit_once(':')) {
        (Some(at), Some((host, _))) => format!("{host}:{}", at.port()),
        _ => listens.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_address_errors_name_the_cause() {
        for good in ["zk1.example:2181", "10.0.0.1:1", "[::1]:65535"] {
            assert_eq!(check_address(good), Ok(()), "{good}");
        }
        for (bad, cause) in [
            ("10.0.0,1:7400", "comma"),
            ("a:1,b:2", "comma"),
            (" a:1", "space"),
            ("a", "port is missing"),
            (":1", "host is missing"),
            ("a:65536", "number"),
        ] {
            assert!(check_address(bad).unwrap_err().contains(cause), "{bad}");
        }
    }
}
