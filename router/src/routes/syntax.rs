//! The macro that turns a route table into data; `table.rs` explains the syntax.
//!
//! Each route becomes a struct literal with the section's shared fields and the route's columns. So
//! the compiler rejects a field that is missing, repeated or of the wrong type.

/// Defines `ROUTES`. For the router's own table, it also defines `Inline`, with the handlers that
/// are not boxed.
#[macro_export]
macro_rules! route_table {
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
        pub static ROUTES: &[$crate::routes::Route] = &[$($(
            $crate::route_table!(@route concat!($prefix, $path), $shared $columns $values [$(
                $crate::routes::Endpoint {
                    methods: &[$(http::Method::$method),+],
                    effect: $crate::routes::Effect::$effect,
                    description: &$description,
                    handler: $crate::route_table!(
                        @handler $(inline $inline)? => $kind [$($($setting),+)?] $inputs $handler
                    ),
                }
            ),*]),
        )+)+];

        $crate::route_table! { @inline $($($($($inline $kind $inputs $handler;)?)*)+)+ }
    };

    (
        @route $path:expr,
        { $($field:ident: $shared:expr),* } [$($column:ident),*] [$($value:expr),*] $endpoints:tt
    ) => {
        $crate::routes::Route {
            path: $path, $($field: $shared,)* $($column: $value,)* endpoints: &$endpoints
        }
    };

    (@handler inline $inline:ident => $($unused:tt)+) => {
        $crate::routes::handler::Handler::Inline(Inline::$inline)
    };
    (@handler => $kind:ident [$($setting:expr),*] $inputs:tt $handler:expr) => {
        $crate::routes::handler::Handler::$kind($($setting,)* |inputs| {
            // Unlike an async block, a function keeps an unused body open until it returns.
            async fn run(
                $crate::routes::handler::$kind $inputs: $crate::routes::handler::$kind<'_>,
            ) -> $crate::routes::handler::Outcome {
                $handler.await
            }
            Box::pin(run(inputs))
        })
    };

    (@inline) => {};
    (@inline $($inline:ident $kind:ident $inputs:tt $handler:expr;)+) => {
        /// The handlers that run within the dispatcher's future.
        #[derive(Clone, Copy)]
        pub enum Inline {
            $($inline,)+
        }

        impl Inline {
            #[allow(unused_variables)]
            pub(crate) async fn run(
                self,
                inputs: $crate::routes::handler::Tenant<'_>,
            ) -> $crate::routes::handler::Outcome {
                match self {
                    $(Self::$inline => {
                        let $crate::routes::handler::$kind $inputs = inputs;
                        std::pin::pin!($handler).await
                    })+
                }
            }
        }
    };
}
