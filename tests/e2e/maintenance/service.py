"""A Python service that registers an address, and prints each change of its configuration."""

import logging
import sys
import time

import kvstore

if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    prefix, address = sys.argv[1:]
    with kvstore.connect() as db, db.register("web", address), db.mirror(prefix) as config:
        printed = None
        while True:
            if (current := dict(config)) != printed:
                sys.stdout.write(f"configuration: {current}\n")
                printed = current
            time.sleep(0.1)
