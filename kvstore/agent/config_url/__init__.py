"""``GET /v1/config`` on the agent: a relay to the members, with copies for an outage."""
