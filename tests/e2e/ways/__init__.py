"""Every documented way to connect a service, in every situation that its page lists."""
