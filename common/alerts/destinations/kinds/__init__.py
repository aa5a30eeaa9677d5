"""Each file here is a kind of destination, with the name of the file. It defines `SERVICE`, and is found by itself."""
