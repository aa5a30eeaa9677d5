"""The image, the Compose file and the Helm chart."""
