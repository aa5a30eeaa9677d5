"""What several programs share: output, the choice of a data folder, certificate pinning and load generation."""
