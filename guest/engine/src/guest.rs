//! Starts one instance of a program, captures it once it has unwound, and restores it.

use bytes::Bytes;
use quorate_contracts::Malformed;
use quorate_kernel::Kernel;
use quorate_machine::Hypervisor;
use quorate_unwind::{ACTIVE, GLOBAL_PREFIX, STACK, TOP};
use wasmtime::{Global, Instance, InstancePre, Memory, Store, Val};

use crate::component::entry_point;
use crate::failure::{Exit, Failure};
use crate::host::{Host, Phase};
use crate::program::Ending;
use crate::recorder::Recorder;
use crate::recording::Start;
use crate::state::{Image, PAGE_BYTES, decode_kernel, is_zero};

struct Guest<'a> {
    store: &'a mut Store<Host>,
    instance: Instance,
    memory: Memory,
    /// The hash that identifies the instrumented module, or `None` if the module is not
    /// instrumented.
    layout: Option<u64>,
}

/// Runs one instance until it ends. An error means that the start is unreadable.
pub(crate) fn run(
    linked: &InstancePre<Host>,
    layout: Option<u64>,
    start: Start,
    recorder: Option<Recorder>,
    hypervisor: Box<dyn Hypervisor>,
) -> Result<Ending, Failure> {
    let (kernel, image) = match &start {
        Start::Boot(setup) => (Kernel::new(setup.clone()), None),
        Start::State(state) => match decode_kernel(state)? {
            Some(kernel) => (kernel, None),
            None => Image::decode(state).map(|(kernel, image)| (kernel, Some(image)))?,
        },
    };
    let host = Host::new(kernel, layout.is_some(), recorder, hypervisor);
    let mut store = Store::new(linked.module().engine(), host);
    store.limiter(|host| &mut host.limits);
    let guest = Guest::new(&mut store, linked, layout, image);
    drop(start);
    let memory = guest.as_ref().ok().map(|guest| guest.memory);
    let result = guest.and_then(|mut guest| guest.run());
    Ok(Ending { outputs: store.data_mut().finish(), result, store: Some(store), memory })
}

impl<'a> Guest<'a> {
    fn new(
        store: &'a mut Store<Host>,
        linked: &InstancePre<Host>,
        layout: Option<u64>,
        image: Option<Image<'_>>,
    ) -> Result<Self, Failure> {
        let instance = linked.instantiate(&mut *store)?;
        let memory = instance.get_memory(&mut *store, "memory").expect("the exports were checked");
        let limits = &mut store.data_mut().limits;
        limits.deferred = false;
        limits.is_instantiated = true;
        store.data().limits.check_memory(memory.data_size(&*store))?;
        let mut guest = Self { store, instance, memory, layout };
        image.map_or(Ok(()), |image| guest.restore(&image))?;
        Ok(guest)
    }

    fn run(&mut self) -> Result<Exit, Failure> {
        let module = self.instance.module(&self.store).clone();
        let main =
            entry_point(&module).and_then(|name| self.instance.get_func(&mut self.store, name));
        let main = main.expect("the exports were checked");
        let mut results = vec![Val::I32(0); main.ty(&self.store).results().len()];
        loop {
            if let Err(error) = main.call(&mut self.store, &[], &mut results) {
                return error.downcast_ref().copied().ok_or_else(|| error.into());
            }
            if !matches!(
                self.store.data().phase,
                Phase::UnwindingForHypervisor | Phase::UnwindingForRecorder
            ) {
                return Ok(Exit::Code(results.first().map_or(0, |code| code.unwrap_i32() as u32)));
            }
            let state = self.capture();
            self.store.data_mut().deliver(state);
        }
    }

    fn memory(&self) -> &[u8] {
        self.memory.data(&self.store)
    }

    fn capture(&mut self) -> Bytes {
        let buffer = self.store.data_mut().capture_buffer();
        let globals = self
            .globals()
            .iter()
            .map(|global| to_bits(global.get(&mut self.store)).to_le_bytes())
            .collect();
        let (stack, top) = self.saved_stack();
        let pages =
            self.memory().chunks(PAGE_BYTES).map(|page| (!is_zero(page)).then_some(page)).collect();
        let layout = self.layout.unwrap_or_default();
        let stack = &stack.data(&self.store)[top..];
        Image { layout, globals, stack, pages }.encode(&self.store.data().kernel, buffer)
    }

    fn restore(&mut self, image: &Image<'_>) -> Result<(), Failure> {
        if self.layout != Some(image.layout) {
            return Err(Malformed(
                "it comes from another module or another version of quorate-guest",
            )
            .into());
        }
        for (global, bits) in self.globals().iter().zip(&image.globals) {
            let value = from_bits(global.get(&mut self.store), u128::from_le_bytes(*bits));
            global.set(&mut self.store, value)?;
        }
        let (stack, top) = self.saved_stack();
        stack
            .write(&mut self.store, top, image.stack)
            .map_err(|_| Malformed("its stack is damaged"))?;
        self.store.data_mut().phase = Phase::Rewinding;
        self.restore_memory(&image.pages)
    }

    fn restore_memory(&mut self, pages: &[Option<&[u8]>]) -> Result<(), Failure> {
        let initial = self.memory().len() / PAGE_BYTES;
        self.memory.grow(&mut self.store, pages.len().saturating_sub(initial) as u64)?;
        let memory = self.memory.data_mut(&mut self.store).chunks_mut(PAGE_BYTES);
        for (index, (page, saved)) in memory.zip(pages).enumerate() {
            match saved {
                Some(saved) => page.copy_from_slice(saved),
                // A data segment initialized this page, but the guest had zeroed it before the
                // capture.
                None if index < initial && !is_zero(page) => page.fill(0),
                None => {}
            }
        }
        Ok(())
    }

    fn globals(&mut self) -> Vec<Global> {
        let is_saved =
            |name: &str| [ACTIVE, TOP].contains(&name) || name.starts_with(GLOBAL_PREFIX);
        let exports =
            self.instance.exports(&mut self.store).filter(|export| is_saved(export.name()));
        exports.filter_map(|export| export.into_global()).collect()
    }

    /// Returns the memory that holds the saved stack, and the offset at which the stack begins.
    fn saved_stack(&mut self) -> (Memory, usize) {
        let stack = self.instance.get_memory(&mut self.store, STACK);
        let top = self.instance.get_global(&mut self.store, TOP);
        let (stack, top) = stack.zip(top).expect("the module is instrumented");
        (stack, to_bits(top.get(&mut self.store)) as usize)
    }
}

fn to_bits(value: Val) -> u128 {
    match value {
        Val::I32(value) => value as u128,
        Val::I64(value) => value as u128,
        Val::F32(bits) => bits.into(),
        Val::F64(bits) => bits.into(),
        vector => vector.unwrap_v128().as_u128(),
    }
}

fn from_bits(same_type: Val, bits: u128) -> Val {
    match same_type {
        Val::I32(_) => Val::I32(bits as i32),
        Val::I64(_) => Val::I64(bits as i64),
        Val::F32(_) => Val::F32(bits as u32),
        Val::F64(_) => Val::F64(bits as u64),
        _ => Val::V128(bits.into()),
    }
}
