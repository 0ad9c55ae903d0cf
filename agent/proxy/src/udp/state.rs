//! The thread-local state that the flows of one worker share.

use super::buffer::{BufferBudget, FlowBuffer};
use super::reply::ReplySockets;
use crate::platform::datagrams::RecvBatch;
use crate::worker::Worker;
use std::cell::{RefCell, RefMut};
use std::io;
use std::rc::Rc;

pub(crate) struct UdpWorker {
    worker: Rc<Worker>,
    reply_sockets: ReplySockets,
    inbox: RefCell<RecvBatch>,
    held: BufferBudget,
}

impl UdpWorker {
    /// # Errors
    /// Traffic is intercepted and the raw socket for replies cannot be opened.
    pub(crate) fn new(worker: Rc<Worker>) -> io::Result<Rc<UdpWorker>> {
        let reply_sockets = ReplySockets::open(worker.shared().intercepts())?;
        Ok(Rc::new(UdpWorker {
            worker,
            reply_sockets,
            inbox: RefCell::new(RecvBatch::new()),
            held: BufferBudget::default(),
        }))
    }

    pub(super) fn worker(&self) -> &Worker {
        &self.worker
    }

    pub(super) fn reply_sockets(&self) -> &ReplySockets {
        &self.reply_sockets
    }

    /// Lends the receive buffers for one batch. The caller must not keep them across an await.
    pub(super) fn inbox(&self) -> RefMut<'_, RecvBatch> {
        self.inbox.borrow_mut()
    }

    /// Creates a flow's buffer, which draws on the worker's budget.
    pub(super) fn new_buffer(&self) -> FlowBuffer {
        FlowBuffer::new(&self.held)
    }
}
