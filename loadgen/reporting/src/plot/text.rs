//! Fits texts into a drawing. The reader's font is unknown, so the widths are those of a wide one,
//! DejaVu Sans.

/// Makes a text safe for HTML and SVG.
#[must_use]
pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

/// The width in units of the font size.
pub(super) fn width(text: &str) -> f64 {
    text.chars().map(letter_width).sum()
}

/// Ends the text with `…` if it is wider than `room`.
pub(super) fn shortened(text: &str, room: f64) -> String {
    if width(text) <= room {
        return text.to_owned();
    }
    let mut left = room - letter_width('…');
    let fitting = text.chars().take_while(|letter| {
        left -= letter_width(*letter);
        left >= 0.0
    });
    fitting.chain(['…']).collect()
}

fn letter_width(letter: char) -> f64 {
    match letter {
        ' ' | 'i' | 'j' | 'l' | '.' | ',' | ':' | ';' | '/' | '·' => 0.34,
        'f' | 'r' | 't' | '(' | ')' | '-' => 0.42,
        'm' | 'w' | 'M' | 'W' => 1.0,
        'a'..='z' | '0'..='9' | 'µ' => 0.64,
        'A'..='Z' => 0.79,
        _ => 1.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_that_is_too_wide_is_shortened() {
        assert_eq!(shortened("hops", 3.0), "hops");
        assert_eq!(shortened("hopshops", 3.0), "hop…");
    }
}
