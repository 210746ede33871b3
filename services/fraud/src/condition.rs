//! A condition on the features of a payment, in the Common Expression Language.
//!
//! The library checks neither names nor types before it evaluates, and `&&` and `||` skip an operand. So every part of
//! a condition is evaluated once when it is read.
//!
//! Terms
//! * A *feature* is a value that describes a payment or the past of its accounts (`features.rs`).
//!
//! Invariants
//! * A condition has no loop, so its time is bounded by its length.

use cel::{
    Context, IdedExpr, Program, Value,
    common::ast::{Expr, LiteralValue, SelectExpr},
};

/// Bounds the depth of the parser's recursion.
const BYTES_MAX: usize = 2_000;

thread_local! {
    /// The standard functions, which take long to register.
    static ROOT: Context<'static, 'static> = Context::default();
}

pub(crate) struct Condition {
    expression: IdedExpr,
    /// The index and the name of each feature that the condition reads.
    pub(crate) reads: Vec<(usize, String)>,
}

impl Condition {
    /// Compiles a condition on the features with these names, and evaluates it once to check its types.
    pub(crate) fn parse(text: &str, features: &[String]) -> Result<Condition, String> {
        if text.len() > BYTES_MAX {
            return Err("the condition is longer than 2,000 bytes".into());
        }
        let mut expression = Program::compile(text).map_err(|errors| errors.to_string())?.expression().clone();
        let mut condition = Condition { expression: IdedExpr::default(), reads: Vec::new() };
        condition.bind(&mut expression, features)?;
        condition.expression = expression;
        condition.holds(&vec![1.0; features.len()])?;
        Ok(condition)
    }

    pub(crate) fn holds(&self, features: &[f64]) -> Result<bool, String> {
        match self.evaluate(&self.expression, features)? {
            Value::Bool(holds) => Ok(holds),
            other => Err(format!("the condition must evaluate to true or false, not {other:?}")),
        }
    }

    /// Checks a part of the expression and all parts below it, and records which features they read.
    ///
    /// A field access such as `payer.code` is replaced by one variable of that name. Each operation is evaluated with
    /// sample values, to find type errors.
    fn bind(&mut self, part: &mut IdedExpr, features: &[String]) -> Result<(), String> {
        const UNSUPPORTED: &str = "only features, literals, lists, operators and functions are allowed";
        match &mut part.expr {
            // A string would never equal a feature, so the rule would silently find nothing.
            Expr::Literal(LiteralValue::String(_)) => {
                return Err("every feature is a number: write 3, not \"3\"".into());
            }
            Expr::Literal(_) => {}
            Expr::Ident(name) => self.record_read(name, features)?,
            Expr::Select(SelectExpr { operand, field, test: false }) => {
                let Expr::Ident(side) = &operand.expr else { return Err(UNSUPPORTED.into()) };
                let name = format!("{side}.{field}");
                self.record_read(&name, features)?;
                part.expr = Expr::Ident(name);
            }
            Expr::List(list) => {
                for element in &mut list.elements {
                    self.bind(element, features)?;
                }
            }
            Expr::Call(call) => {
                if let Some(target) = &mut call.target {
                    self.bind(target, features)?;
                }
                for argument in &mut call.args {
                    self.bind(argument, features)?;
                }
                let sample_values = vec![1.0; features.len()];
                self.evaluate(part, &sample_values)?;
            }
            _ => return Err(UNSUPPORTED.into()),
        }
        Ok(())
    }

    /// Records that the condition reads a feature. Fails if no feature has this name.
    fn record_read(&mut self, name: &str, features: &[String]) -> Result<(), String> {
        let Some(index) = features.iter().position(|feature| feature == name) else {
            return Err(format!("unknown feature {name}: see docs/reference/fraud.md for the list of features"));
        };
        if !self.reads.iter().any(|(read, _)| *read == index) {
            self.reads.push((index, name.to_owned()));
        }
        Ok(())
    }

    fn evaluate(&self, part: &IdedExpr, features: &[f64]) -> Result<Value, String> {
        ROOT.with(|root| {
            let mut scope = root.new_inner_scope();
            for (index, name) in &self.reads {
                scope.add_variable_from_value(name.as_str(), features[*index]);
            }
            scope.resolve(part).map_err(|error| {
                format!(
                    "{error} (every feature is a double: use 5.0 instead of 5 in arithmetic, and write int(amount) % \
                     5)"
                )
            })
        })
    }
}
