"""The ``kvstore init`` commands, which generate the files of a secure cluster."""
