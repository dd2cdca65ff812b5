//! A Rust file as a flat list of tokens, so that no rule mistakes a comment or a string for code.

use proc_macro2::{Delimiter, LexError, Span, TokenStream, TokenTree};

/// A word, a literal with its quotes, a bracket, `::`, or one other mark of punctuation.
#[derive(Debug)]
pub(super) struct Token {
    pub(super) text: String,
    pub(super) line: usize,
    /// The number of brackets around the token.
    pub(super) depth: usize,
    /// Whether the token is in an item under `#[cfg(test)]` or under the feature `testing`.
    pub(super) only_for_tests: bool,
}

/// Splits a file into tokens. Comments are dropped, and doc comments become attributes.
pub(super) fn tokens(text: &str) -> Result<Vec<Token>, LexError> {
    let mut tokens = Vec::new();
    flatten(text.parse()?, 0, &mut tokens);
    for at in find(&tokens, "# [ cfg (") {
        let condition: String = inside(&tokens, at + 3).iter().map(|token| &*token.text).collect();
        if is_for_tests(&condition) {
            mark_item(&mut tokens[at..]);
        }
    }
    Ok(tokens)
}

/// The index of each place where the tokens of `pattern` stand. Spaces separate those tokens.
pub(super) fn find(tokens: &[Token], pattern: &str) -> Vec<usize> {
    let pattern: Vec<&str> = pattern.split(' ').collect();
    let matches = |at: usize| (at..).zip(&pattern).all(|(at, text)| text_at(tokens, at) == *text);
    (0..tokens.len()).filter(|at| tokens[*at].text == pattern[0] && matches(*at)).collect()
}

/// Like [`find`], without the code that only tests compile.
pub(super) fn find_outside_tests(tokens: &[Token], pattern: &str) -> Vec<usize> {
    find(tokens, pattern).into_iter().filter(|at| !tokens[*at].only_for_tests).collect()
}

/// The text of a token; empty beyond the end of the file.
pub(super) fn text_at(tokens: &[Token], at: usize) -> &str {
    tokens.get(at).map_or("", |token| &token.text)
}

/// The tokens between the bracket at `opening` and the bracket that closes it.
pub(super) fn inside(tokens: &[Token], opening: usize) -> &[Token] {
    let rest = &tokens[opening + 1..];
    &rest[..rest.iter().take_while(|token| token.depth > tokens[opening].depth).count()]
}

fn flatten(stream: TokenStream, depth: usize, tokens: &mut Vec<Token>) {
    let token = |text: String, span: Span| Token {
        text,
        line: span.start().line,
        depth,
        only_for_tests: false,
    };
    for tree in stream {
        let TokenTree::Group(group) = tree else {
            let text = tree.to_string();
            match tokens.last_mut() {
                Some(last) if last.text == ":" && text == ":" => last.text.push(':'),
                _ => tokens.push(token(text, tree.span())),
            }
            continue;
        };
        let (opening, closing) = match group.delimiter() {
            Delimiter::Brace => ("{", "}"),
            Delimiter::Bracket => ("[", "]"),
            Delimiter::Parenthesis | Delimiter::None => ("(", ")"),
        };
        tokens.push(token(opening.to_owned(), group.span_open()));
        flatten(group.stream(), depth + 1, tokens);
        tokens.push(token(closing.to_owned(), group.span_close()));
    }
}

/// Whether only a test makes this condition of a `cfg` true.
fn is_for_tests(condition: &str) -> bool {
    const FOR_TESTS: [&str; 2] = ["test", "feature=\"testing\""];
    let condition = condition.trim_end_matches(')');
    if let Some(any) = condition.strip_prefix("any(") {
        return any.split(',').all(|one| FOR_TESTS.contains(&one));
    }
    let first = condition.strip_prefix("all(").and_then(|all| all.split(',').next());
    FOR_TESTS.contains(&first.unwrap_or(condition))
}

/// Marks the first item as test code, up to its semicolon or its closing brace.
fn mark_item(tokens: &mut [Token]) {
    let depth = tokens[0].depth;
    for token in tokens.iter_mut().take_while(|token| token.depth >= depth) {
        token.only_for_tests = true;
        if token.depth == depth && matches!(&*token.text, ";" | "}") {
            break;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{find, tokens};

    fn outside_tests(text: &str) -> String {
        let tokens = tokens(text).unwrap();
        tokens.into_iter().filter(|token| !token.only_for_tests).map(|token| token.text).collect()
    }

    #[test]
    fn a_pattern_matches_whole_tokens_and_no_comment_or_string() {
        let tokens = tokens("my_std::a /* std:: */ \"std::\"\n(std::b) // std::").unwrap();
        let lines: Vec<usize> = find(&tokens, "std ::").iter().map(|at| tokens[*at].line).collect();
        assert_eq!(lines, [2]);
    }

    #[test]
    fn items_that_only_tests_compile_are_marked() {
        let text = "a(); #[cfg(test)] use b; c(); #[cfg(test)] mod tests { fn f() { g(); } } d();";
        assert_eq!(outside_tests(text), "a();c();d();");
        for condition in
            ["all(test, unix)", "feature = \"testing\"", "any(test, feature = \"testing\")"]
        {
            assert_eq!(outside_tests(&format!("#[cfg({condition})] a;")), "", "{condition}");
        }
        for condition in ["not(test)", "unix", "any(test, unix)", "feature = \"x\"", "testy"] {
            assert!(outside_tests(&format!("#[cfg({condition})] a;")).ends_with("a;"));
        }
    }
}
