"""The analyses that both `facade.analysis` and the daily digest compute."""
