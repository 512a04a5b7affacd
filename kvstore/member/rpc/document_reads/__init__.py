"""Reading a configuration: the ConfigView call, and the documents of ``GET /v1/config``.

**The problem.** Thousands of instances wait for the same few prefixes. One write wakes them all,
and must not cost a read, a validation and an encoding for each of them.

**The method.** An instance polls for its *view*: the values of its prefixes, which are its
*layers*, with a rollout's candidates if it is a canary. Polls with the same prefixes share one
snapshot and one watch. Every poll is still authorized separately.

**The path of a woken poll**, for ``GET /v1/config?prefix=config/shop/&format=json&wait=60s``:

1. ``api/rest/document_reads.py`` parses the request, and ``api/rest/documents.py`` calls
   ``config_view`` (``handlers.py``).
2. A ``ViewPoll`` (``poll.py``) catches up with all acknowledged writes, authorizes the caller, and
   gets the ``SharedView`` of its prefixes (``views.py``). The caller is current, so the poll waits.
3. The member applies a write to ``config/shop/pool``. The view's ``Tripwire`` (``snapshot.py``) is
   a watch on the prefixes and their rollouts, so it trips, and the view is dropped.
4. ``ConfigViews.replace`` loads one new ``Snapshot``, and then wakes the polls. The first one
   continues immediately, and a ``DeliveryQueue`` paces the others.
5. The first poll starts ``Snapshot.values``, which applies candidates, checks the rules that span
   keys, and computes the digest. The other polls share that result, unless they are canaries. Each
   is authorized again, because its permissions may have been revoked while it waited.
6. ``api/rest/documents.py`` has no document for the new digest, so ``documents.py`` merges,
   validates and encodes the layers, once for each format. Each poll is noted in ``rpc/readers/``
   and gets that body. A poll that sent only an ETag waits again if the document is unchanged.

A poll whose wait times out repeats step 2 before it reports that nothing has changed
(``api/rest/unchanged.py``). A policy change trips no watch, so a waiting poll finds it only then.

**The caches.** A write invalidates only the first. The others go with it, or compare their inputs.

``ConfigViews._shared``
    A snapshot for each list of prefixes. It is dropped when its tripwire trips, when its work
    fails, after ``IDLE_SECONDS`` without polls, or if no poll waits and ``SNAPSHOTS_MAX`` is
    reached. Each lookup checks the tripwire first, so it includes every applied change.
``SharedView._values``
    A snapshot's values for each set of rollouts. They are cleared when a policy that applies to
    them changes, or when any policy changes during their computation.
``StoredLayers`` (``rpc/stored_layers.py``)
    A prefix's records and hints, for all snapshots that include it. Different records replace it.
``StoredLayer.view``
    A layer's items without candidates, until any policy changes. Their ``LayerView.hashed`` is
    reused while the digest of the violations and the earlier layers is the same.
``LayerCache`` (``schemas/layer_cache.py``)
    Stored, decoded, parsed and merged layers, which are reused for equal inputs and schemas. A
    sweep drops those without readers, and the memory limit drops random ones.
``Checker`` (``schemas/checker.py``)
    Each policy's compiled schema, each small value's parsed form, and the layers that passed the
    rules that span keys. All are reused only for an equal policy and equal values.
``RestDocuments._policies``
    The policies of a list of prefixes. The policy revision is part of the key.
``RestDocuments._cache``
    The body or the error for each format, set of rollouts and list of prefixes, while the view's
    digest and the policies are equal. ``_building`` shares a build until it finishes.
``RestDocumentReads._views``
    The encoded layers of a response without ``format``, while the layers are equal.
``RestDocuments._users``
    Each credential's user name, only for the list of readers. It is cleared when it is full.

``rpc/documents/`` stores configuration files, and serves the ``stored`` and ``explain`` parameters.
"""
