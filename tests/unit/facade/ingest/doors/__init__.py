"""What takes several requests, routes or kinds of reads. Like the tables, these name nothing inside ingestion."""
