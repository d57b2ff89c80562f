"""The states of replicas, sources and jobs, as status reports them."""

from alder.moved_modules import keep_released_names

keep_released_names(__name__)
