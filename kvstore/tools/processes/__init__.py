"""Child processes: starting, probing, signaling and stopping them."""
