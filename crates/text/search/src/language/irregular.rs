//! English words whose forms the stemmer does not relate: a question has "buy", and its answer
//! "bought". Forms that are more common as another word, such as "ground", are left out.

use std::collections::HashMap;
use std::sync::LazyLock;

/// Each group begins with its base form.
const GROUPS: &str = "\
    become became, begin began begun, bend bent, bite bitten, bleed bled, blow blew blown, \
    break broke broken, breed bred, bring brought, build built, burn burnt, buy bought, \
    catch caught, choose chose chosen, come came, deal dealt, dig dug, draw drew drawn, \
    dream dreamt, drink drank drunk, drive drove driven, eat ate eaten, fall fell fallen, \
    feed fed, feel felt, fight fought, find found, flee fled, fly flew flown, \
    forget forgot forgotten, forgive forgave forgiven, freeze froze frozen, get got gotten, \
    give gave given, go goes went gone, grow grew grown, hang hung, hear heard, hide hid hidden, \
    hold held, keep kept, know knew known, lay laid, lead led, learn learnt, leave left, \
    lend lent, lose lost, make made, mean meant, meet met, pay paid, ride rode ridden, \
    ring rang rung, rise risen, run ran, say said, see saw seen, seek sought, sell sold, \
    send sent, shake shook shaken, shoot shot, show shown, shrink shrank shrunk, sing sang sung, \
    sink sank sunk, sit sat, sleep slept, speak spoke spoken, spend spent, stand stood, \
    steal stole stolen, stick stuck, strike struck, sweep swept, swim swam swum, take took taken, \
    teach taught, tear tore torn, tell told, think thought, throw threw thrown, \
    understand understood, wake woke woken, wear wore worn, win won, write wrote written, \
    calf calves, child children, foot feet, goose geese, half halves, knife knives, man men, \
    mouse mice, person people, shelf shelves, tooth teeth, wife wives, wolf wolves, woman women";

/// The base form of an irregular word, or the word itself.
pub(super) fn base(word: &str) -> &str {
    static BASES: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| {
        let groups = GROUPS.split(", ").filter_map(|group| group.split_once(' '));
        groups.flat_map(|(base, forms)| forms.split(' ').map(move |form| (form, base))).collect()
    });
    BASES.get(word).copied().unwrap_or(word)
}

/// The irregular forms of the words with a stem.
pub(super) fn forms(stem: &str) -> impl Iterator<Item = &'static str> + use<> {
    static FORMS: LazyLock<HashMap<String, &str>> = LazyLock::new(|| {
        let groups = GROUPS.split(", ").filter_map(|group| group.split_once(' '));
        groups.map(|(base, forms)| (super::ENGLISH.stem(base).into_owned(), forms)).collect()
    });
    FORMS.get(stem).copied().unwrap_or_default().split_whitespace()
}
