"""End-to-end tests of documents, policies and GitOps."""
