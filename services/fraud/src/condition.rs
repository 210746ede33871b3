//! A condition on the features of a payment, in the Common Expression Language.
//!
//! The library checks neither names nor types before it evaluates, and `&&` and `||` skip an operand. So every part of a condition is
//! evaluated once when it is read.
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
    /// The index and the name of each feature that it reads.
    pub(crate) reads: Vec<(usize, String)>,
}

impl Condition {
    pub(crate) fn parse(text: &str, features: &[String]) -> Result<Condition, String> {
        if text.len() > BYTES_MAX {
            return Err("it is longer than 2,000 bytes".into());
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
            other => Err(format!("it must be true or false, and is {other:?}")),
        }
    }

    /// Turns each `a.b` into one variable, and tries each operation.
    fn bind(&mut self, part: &mut IdedExpr, features: &[String]) -> Result<(), String> {
        let name = match &mut part.expr {
            // It would never equal a feature.
            Expr::Literal(LiteralValue::String(_)) => {
                return Err("every feature is a number: write 3, not \"3\"".into());
            }
            Expr::Literal(_) => return Ok(()),
            Expr::Ident(name) => name.clone(),
            Expr::Select(SelectExpr { operand, field, test: false }) if matches!(operand.expr, Expr::Ident(_)) => {
                let Expr::Ident(side) = &operand.expr else { unreachable!("the guard has matched it") };
                format!("{side}.{field}")
            }
            Expr::List(list) => return list.elements.iter_mut().try_for_each(|element| self.bind(element, features)),
            Expr::Call(call) => {
                call.target
                    .iter_mut()
                    .map(|target| &mut **target)
                    .chain(&mut call.args)
                    .try_for_each(|it| self.bind(it, features))?;
                return self.evaluate(part, &vec![1.0; features.len()]).map(drop);
            }
            _ => return Err("only features, literals, lists, operators and functions are allowed".into()),
        };
        let index = features.iter().position(|feature| *feature == name);
        let index = index.ok_or_else(|| format!("there is no feature {name}: docs/reference/fraud.md lists them"))?;
        if !self.reads.iter().any(|(read, _)| *read == index) {
            self.reads.push((index, name.clone()));
        }
        part.expr = Expr::Ident(name);
        Ok(())
    }

    fn evaluate(&self, part: &IdedExpr, features: &[f64]) -> Result<Value, String> {
        ROOT.with(|root| {
            let mut scope = root.new_inner_scope();
            for (index, name) in &self.reads {
                scope.add_variable_from_value(name.as_str(), features[*index]);
            }
            scope.resolve(part).map_err(|error| {
                format!("{error} (every feature is a double: calculate with 5.0, not 5, and write int(amount) % 5)")
            })
        })
    }
}
