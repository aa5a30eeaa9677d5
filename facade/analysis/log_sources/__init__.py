"""Implements `GET /v1/sources`: checks how well each service's lines are parsed, and suggests better settings."""
