//! Finds the parts of [`Routes`] by name, for callers that visit every frontend or backend.

use super::view::{BackendView, FrontendView, Routes};
use std::collections::BTreeMap;

pub struct NamedRoutes<'a> {
    routes: &'a Routes,
    frontends: BTreeMap<&'a str, &'a FrontendView>,
    backends: BTreeMap<&'a str, &'a BackendView>,
}

impl<'a> NamedRoutes<'a> {
    pub fn of(routes: &'a Routes) -> Self {
        let (frontends, backends) = (routes.frontends.iter(), routes.backends.iter());
        NamedRoutes {
            routes,
            frontends: frontends.map(|f| (f.spec.name.as_str(), f)).collect(),
            backends: backends.map(|b| (b.name.as_str(), &**b)).collect(),
        }
    }

    pub fn frontend(&self, name: &str) -> Option<&'a FrontendView> {
        self.frontends.get(name).copied()
    }

    pub fn backend(&self, name: &str) -> Option<&'a BackendView> {
        self.backends.get(name).copied()
    }

    /// The backends that a frontend uses.
    pub fn behind(&self, frontend: &str) -> impl Iterator<Item = &'a BackendView> {
        let view = self.frontend(frontend).into_iter();
        view.flat_map(|view| self.routes.behind(view))
    }
}
