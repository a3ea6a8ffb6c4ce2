//! Builds a self-contained HTML file that plays back a simulated run.

use super::assets;

/// The tags around the embedded trace.
const DATA: (&str, &str) = ("<script id=\"trace\" type=\"application/jsonl\">", "</script>");
/// The player's modules, in dependency order.
const SCRIPTS: [&str; 7] =
    ["dom.js", "members.js", "logs.js", "trace.js", "diagram.js", "lesson.js", "player.js"];
const STYLES: [&str; 2] = ["style.css", "player.css"];
/// A Content Security Policy that allows only inline scripts and styles.
const POLICY: &str = "<meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; script-src 'unsafe-inline'; \
                      style-src 'unsafe-inline'; img-src data:\">";

/// Builds an HTML page that plays back a trace. The trace must be in the JSON Lines format
/// described in `docs/testing/trace.md`.
pub fn player_page(title: &str, trace: &str) -> String {
    let (before, rest) = text("player.html").split_once("<!-- files -->").unwrap_or_default();
    let (_, body) = rest.split_once("<!-- end of files -->").unwrap_or_default();
    let styles: String = STYLES.map(text).concat();
    let scripts: String = SCRIPTS.map(|name| inline(text(name))).concat();
    let (open, close) = DATA;
    // Escape `<`, so that text in the trace cannot close the surrounding script element.
    let trace = trace.replace('<', "\\u003c");
    let title = title.replace('&', "&amp;").replace('<', "&lt;");
    let data =
        format!("{open}{trace}{close}\n<script type=\"module\">\n{scripts}</script>\n</body>");
    let body =
        body.replace("</body>", &data).replace("<h1>Player</h1>", &format!("<h1>{title}</h1>"));
    format!("{before}{POLICY}\n<style>\n{styles}</style>\n{body}")
}

fn text(name: &str) -> &'static str {
    assets::find(name).map_or("", |asset| asset.text)
}

/// Prepares a module for concatenation. The imports are removed, because the module's dependencies
/// come earlier in the combined script.
fn inline(module: &str) -> String {
    let lines = module.lines().filter(|line| !line.starts_with("import "));
    lines.map(|line| format!("{}\n", line.strip_prefix("export ").unwrap_or(line))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_player_page_is_self_contained_and_escapes_its_trace() {
        let page = player_page("a <b>", "{\"t\":0,\"text\":\"</script><b>\"}\n");
        assert!(page.contains("a &lt;b>") && page.contains("\\u003c/script>\\u003cb>"));
        assert!(
            !page.contains("src=") && !page.contains("stylesheet\"") && !page.contains("\nimport ")
        );
        assert_eq!(page.matches("</script>").count(), 2);
    }

    /// The modules are concatenated into one script, so their top-level names must be unique.
    #[test]
    fn the_modules_of_the_player_share_no_name() {
        let mut seen = std::collections::BTreeMap::new();
        for module in SCRIPTS {
            for line in text(module).lines() {
                let line = line.trim_start_matches("export ").trim_start_matches("async ");
                let mut words = line.split([' ', '(', ';', '=']);
                if let (Some("const" | "let" | "function" | "class"), Some(name)) =
                    (words.next(), words.next())
                {
                    assert_eq!(seen.insert(name.to_string(), module), None, "{module}: {name}");
                }
            }
        }
        assert!(seen.len() > 10);
    }
}
