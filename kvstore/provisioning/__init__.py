"""The logic of ``kvstore init``: a cluster's directory, with its settings and certificates.

It is above the member, unlike ``tools``, because it reads each member's settings and keys with the
member's own parsers. Steps that take several writes print their progress and warnings as they go.
"""
