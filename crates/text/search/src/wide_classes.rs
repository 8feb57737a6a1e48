//! Counts the classes of a regular expression that are slow to parse, before they are parsed.
//!
//! To ignore the case in a class such as `[\W_]`, `regex_syntax` visits each of its million
//! characters, and does so again for each enclosing class.

use std::convert::Infallible;

use regex_syntax::ast::{self, Ast, ClassSetItem, Visitor};

struct Counter {
    /// Brackets around the next item of a class.
    depth: usize,
    count: usize,
}

/// A class counts once for each bracket around it. A malformed expression has none.
pub(crate) fn count(expression: &str) -> usize {
    let Ok(parsed) = ast::parse::Parser::new().parse(expression) else { return 0 };
    let Ok(count) = ast::visit(&parsed, Counter { depth: 1, count: 0 });
    count
}

impl Visitor for Counter {
    type Output = usize;
    type Err = Infallible;

    fn finish(self) -> Result<usize, Infallible> {
        Ok(self.count)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        self.count += usize::from(matches!(node, Ast::ClassUnicode(_)));
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        let is_wide = match item {
            ClassSetItem::Perl(class) => class.negated,
            ClassSetItem::Ascii(class) => class.negated,
            ClassSetItem::Bracketed(class) => class.negated,
            ClassSetItem::Range(range) => range.end.c as u32 - range.start.c as u32 > 0xffff,
            other => matches!(other, ClassSetItem::Unicode(_)),
        };
        self.count += usize::from(is_wide) * self.depth;
        self.depth += usize::from(matches!(item, ClassSetItem::Bracketed(_)));
        Ok(())
    }

    fn visit_class_set_item_post(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        self.depth -= usize::from(matches!(item, ClassSetItem::Bracketed(_)));
        Ok(())
    }
}
