//! `MULTI` and `EXEC`: commands that wait together, and then run as one update for each key.

use std::collections::BTreeMap;
use std::mem;

use dynamo_datatypes::{BATCH_BYTES_MAX, Command};
use dynamo_messages::COMMANDS_MAX;
use dynamo_types::ObjectName;

use crate::plan::{Finish, Plan};
use crate::queues::{Outcomes, Step};
use crate::reply::Reply;
use crate::request::Request;

/// The commands since `MULTI`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) requests: Vec<Request>,
    /// The memory that the requests are charged with.
    pub(crate) bytes: usize,
    /// Whether a command was refused, so that `EXEC` must run none.
    pub(crate) is_aborted: bool,
}

impl Transaction {
    pub(crate) fn queue(&mut self, request: Request) {
        if !self.is_aborted {
            self.bytes += request.bytes;
            self.requests.push(request);
        }
    }

    pub(crate) fn abort(&mut self) {
        *self = Self { is_aborted: true, ..Self::default() };
    }
}

/// The plan of `EXEC`. A plan that runs alone divides the others into two groups.
pub(crate) fn combine(plans: Vec<Plan>) -> Plan {
    let mut combined = vec![Plan::Reply(Reply::ArrayHead(plans.len()))];
    let mut group = Group::default();
    for plan in plans {
        if let Err(plan) = group.take(plan) {
            combined.extend(mem::take(&mut group).into_plan());
            combined.push(plan);
        }
    }
    combined.extend(group.into_plan());
    Plan::Sequence(combined)
}

/// Joins the plans of a transaction into its steps, and the way to all its replies. `None` if one of them
/// runs alone.
pub(crate) fn join(plans: Vec<Plan>) -> Option<(Vec<Step>, Finish)> {
    let mut group = Group::default();
    for plan in plans {
        group.take(plan).ok()?;
    }
    Some(group.into_steps())
}

/// Plans whose steps are joined by key.
#[derive(Default)]
struct Group {
    joined: Vec<Step>,
    /// The place in `joined` of each key's last step, and the size of that step.
    last: BTreeMap<ObjectName, (usize, usize)>,
    /// For each plan, the parts of `joined` that are its steps.
    plans: Vec<(Vec<Part>, Finish)>,
}

/// The next commands of a joined step.
struct Part {
    step: usize,
    commands: usize,
}

impl Group {
    /// Gives back a plan that must run alone.
    fn take(&mut self, plan: Plan) -> Result<(), Plan> {
        let (steps, finish): (_, Finish) = match plan {
            Plan::Reply(reply) => (Vec::new(), Box::new(|_| reply)),
            Plan::Steps(steps, finish) => (steps, finish),
            Plan::Alone(_) | Plan::Sequence(_) => return Err(plan),
        };
        let parts = steps.into_iter().map(|step| self.join(step)).collect();
        self.plans.push((parts, finish));
        Ok(())
    }

    /// Appends the step to its key's last one, or begins another if an update could not hold both.
    fn join(&mut self, step: Step) -> Part {
        let commands = step.commands.len();
        let size: usize = step.commands.iter().map(Command::size).sum();
        if let Some((place, bytes)) = self.last.get_mut(&step.name)
            && self.joined[*place].commands.len() + commands <= COMMANDS_MAX
            && *bytes + size <= BATCH_BYTES_MAX
        {
            *bytes += size;
            let joined = &mut self.joined[*place];
            joined.commands.extend(step.commands);
            joined.reply_work = joined.reply_work.joined(&step.reply_work);
            return Part { step: *place, commands };
        }
        let place = self.joined.len();
        self.last.insert(step.name.clone(), (place, size));
        self.joined.push(step);
        Part { step: place, commands }
    }

    fn into_plan(self) -> Option<Plan> {
        let (steps, finish) = (!self.plans.is_empty()).then(|| self.into_steps())?;
        Some(Plan::Steps(steps, finish))
    }

    fn into_steps(self) -> (Vec<Step>, Finish) {
        let Self { joined, plans, .. } = self;
        let finish = |joined: Vec<Outcomes>| {
            let mut joined: Vec<_> =
                joined.into_iter().map(|step| step.map(Vec::into_iter)).collect();
            let mut take = |part: Part| match &mut joined[part.step] {
                Ok(outcomes) => Ok(outcomes.take(part.commands).collect()),
                Err(error) => Err(error.clone()),
            };
            let reply = |(parts, finish): (Vec<Part>, Finish)| {
                // A client that repeated the transaction would repeat the other keys' commands too.
                finish(parts.into_iter().map(&mut take).collect()).without_retry()
            };
            Reply::Sequence(plans.into_iter().map(reply).collect())
        };
        (joined, Box::new(finish))
    }
}
