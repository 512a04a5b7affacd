"""etcd's robustness tests, run against kvstore."""
