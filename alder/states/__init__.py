"""The states of replicas, sources and jobs, as status reports them."""
