"""What queries ask of the nodes, through `facade.client`: divided scans, tables, and one reader for all followers."""
