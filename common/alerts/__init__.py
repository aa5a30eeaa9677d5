"""What `facade.alerts` and `nodes.alerts` share: rules, notifications, destinations, wire messages and settings."""
