"""What the scripted schedules of the simulator share."""
