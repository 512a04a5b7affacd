"""The rules for configuration documents, without any I/O.

A *document* is the keys under a prefix, seen as one object. Each *leaf* is a key, whose slashes
nest. Values are bytes, so a *hint* on the key's version records its type and its position::

    db:                      config/shop/db/host    db1         string:G
      host: db1              config/shop/db/port    5432        number:W
      port: 5432             config/shop/regions    ["eu"]      json:k
    regions: [eu]

A write goes through three packages. ``parsing`` turns a file into a tree. ``editing`` applies it,
as a replacement, a patch or an edited text, to the stored tree. ``planning`` compares the result
with the stored keys, and returns the changes. The CLI, REST and the console share that planner.

A read takes one or more prefixes, called *layers*. ``layers`` types their values by hint or by
schema (``values``, ``schema_shape``), and ``merging`` merges them. ``properties`` decides when two
names, such as ``db.port`` and ``db/port``, are one property. ``output`` encodes the result, and
``explanation`` reports where its values come from.

Version 0.4.0 recorded types in extra keys. Only ``type_markers`` converts those to and from hints.

This module imports nothing, because the client wheel ships only the modules that read layers.
"""
