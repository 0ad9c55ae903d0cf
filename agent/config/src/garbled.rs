//! Recognises UTF-8 that a program has read in a code page, as `>` in Windows PowerShell does.

/// The characters of the bytes 128 to 255 in the American and Western European code pages.
const CODE_PAGES: [&str; 3] = [
    // 437
    "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒáíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗\
     ╝╜╛┐└┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u{a0}",
    // 850
    "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒáíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗\
     ╝¢¥┐└┴┬├─┼ãÃ╚╔╩╦╠═╬¤ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u{ad}±‗¾¶§÷¸°¨·¹³²■\u{a0}",
    // 1252
    "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ\u{a0}¡¢£¤¥¦§¨©ª«¬\u{ad}®¯°±²³´µ¶·¸¹º»\
     ¼½¾¿ÀÁÂÃÄÅÆÇÈÉÊËÌÍÎÏÐÑÒÓÔÕÖ×ØÙÚÛÜÝÞßàáâãäåæçèéêëìíîïðñòóôõö÷øùúûüýþÿ",
];

/// Returns the first garbled character as it is written, and as it was probably meant.
pub(crate) fn find(text: &str) -> Option<(String, char)> {
    let start = text.find(|c: char| !c.is_ascii())?;
    let text = &text[start..];
    let readings = CODE_PAGES.iter().filter_map(|page| {
        let bytes: Option<Vec<u8>> = text.chars().map(|c| byte_of(c, page)).collect();
        let original = String::from_utf8(bytes?).ok()?;
        let meant = original.chars().next().filter(|c| is_plausible(*c))?;
        Some((text.chars().take(meant.len_utf8()).collect(), meant))
    });
    // Several code pages can fit. The common letters come first in Unicode.
    readings.min_by_key(|(_, meant)| *meant)
}

fn byte_of(c: char, page: &str) -> Option<u8> {
    if c.is_ascii() {
        return u8::try_from(c).ok();
    }
    let index = page.chars().position(|known| known == c)?;
    u8::try_from(128 + index).ok()
}

/// Accepts Latin, Greek, Cyrillic, punctuation and East Asian scripts. Correct text, such as `ß`
/// before a dash, can form a character of another script by chance.
const fn is_plausible(c: char) -> bool {
    matches!(c, '\u{a0}'..='\u{21f}' | '\u{386}'..='\u{45f}' | '\u{1e00}'..)
}
