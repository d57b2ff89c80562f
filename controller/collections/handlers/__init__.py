"""The handlers of requests about collections. The modules above compute their changes."""
