//! The macros that turn the route table into data; `table.rs` explains the syntax.
//!
//! Each route becomes a struct literal with the section's shared fields and the route's columns. So
//! the compiler rejects a field that is missing, repeated or of the wrong type.

/// Defines `ROUTES`, and `Inline` for the handlers that are not boxed.
macro_rules! routes {
    ($(
        [$prefix:literal] $shared:tt
        inputs $kind:ident $inputs:tt
        path $columns:tt
        $(
            $path:literal $values:tt
            $(
                $($method:ident)|+ $effect:ident $([$($setting:expr),+])? $description:path
                    => $handler:expr $(, inline $inline:ident)?;
            )*
        )+
    )+) => {
        // A handler uses only some of its section's inputs.
        #[allow(unused_variables)]
        pub static ROUTES: &[Route] = &[$($(
            syntax::route!(concat!($prefix, $path), $shared $columns $values [$(
                Endpoint {
                    methods: &[$(http::Method::$method),+],
                    effect: Effect::$effect,
                    description: &$description,
                    handler: syntax::handler!(
                        $(inline $inline)? => $kind [$($($setting),+)?] $inputs $handler
                    ),
                }
            ),*]),
        )+)+];

        /// The handlers that run within the dispatcher's future.
        #[derive(Clone, Copy)]
        pub enum Inline {
            $($($($($inline,)?)*)+)+
        }

        impl Inline {
            #[allow(unused_variables)]
            pub async fn run(self, inputs: handler::Tenant<'_>) -> handler::Outcome {
                match self {
                    $($($($(Self::$inline => {
                        let handler::$kind $inputs = inputs;
                        std::pin::pin!($handler).await
                    })?)*)+)+
                }
            }
        }
    };
}

macro_rules! route {
    (
        $path:expr,
        { $($field:ident: $shared:expr),* } [$($column:ident),*] [$($value:expr),*] $endpoints:tt
    ) => {
        Route { path: $path, $($field: $shared,)* $($column: $value,)* endpoints: &$endpoints }
    };
}

macro_rules! handler {
    (inline $inline:ident => $($unused:tt)+) => {
        handler::Handler::Inline(Inline::$inline)
    };
    (=> $kind:ident [$($setting:expr),*] $inputs:tt $handler:expr) => {
        handler::Handler::$kind($($setting,)* |inputs| {
            // Unlike an async block, a function keeps an unused body open until it returns.
            async fn run(handler::$kind $inputs: handler::$kind<'_>) -> handler::Outcome {
                $handler.await
            }
            Box::pin(run(inputs))
        })
    };
}

pub(super) use {handler, route, routes};
