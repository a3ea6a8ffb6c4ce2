"""`quorate crawl`, and the search engine that examples/search builds with it."""
