/* C implementations of `all_at` and `size_of` in key_index.py, and of `_index_of` in
   revision_log.py.

   Records are allocated in write order but listed in key order, so each lookup is a cache miss.
   Python finishes one key before starting the next. This module runs each step for a group of
   keys, so that the memory loads overlap. It is built only if a C compiler is available. */

#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <structmember.h>

#define GROUP_KEYS 64

/* Start loading memory into the cache. Safe for any address. */
#ifdef __GNUC__
#define PREFETCH(address) __builtin_prefetch(address)
#else
#define PREFETCH(address) ((void)(address))
#endif

/* A field of a record or history. Attribute access would stall on loading the field's object. */
#define SLOT(object, name) ((PyObject **)((char *)(object) + offsets.name))

static PyTypeObject *record_type, *history_type;
static struct {
    Py_ssize_t key, create_revision, mod_revision, version, value, newest;
} offsets;

static int check_record(PyObject *object) {
    if (object != NULL && Py_IS_TYPE(object, record_type)) return 0;
    PyErr_SetString(PyExc_TypeError, "expected a KeyValue");
    return -1;
}

static PyObject *newest_of(PyObject *versions) {
    return Py_IS_TYPE(versions, history_type) ? *SLOT(versions, newest) : versions;
}

/* Look up the versions of each key. Borrowing is safe, because hashing bytes runs no Python. */
static int look_up(PyObject *shards, PyObject **keys, Py_ssize_t count, PyObject **group) {
    for (Py_ssize_t at = 0; at < count; at++) PREFETCH(keys[at]);
    for (Py_ssize_t at = 0; at < count; at++) {
        Py_hash_t hash = PyObject_Hash(keys[at]);
        if (hash == -1) return -1;
        PyObject *shard = PyList_GetItem(shards, hash & (PyList_GET_SIZE(shards) - 1));
        group[at] = shard ? PyDict_GetItemWithError(shard, keys[at]) : NULL;
        if (group[at] == NULL) {
            if (!PyErr_Occurred()) PyErr_SetObject(PyExc_KeyError, keys[at]);
            return -1;
        }
        PREFETCH(group[at]);
    }
    return 0;
}

/* Prefetch the newest records, then the fields that a response needs. */
static int prefetch_records(PyObject **group, Py_ssize_t count) {
    for (Py_ssize_t at = 0; at < count; at++) {
        PyObject *record = newest_of(group[at]);
        PREFETCH(record);
        PREFETCH(SLOT(record, value));
    }
    for (Py_ssize_t at = 0; at < count; at++) {
        PyObject *record = newest_of(group[at]);
        if (check_record(record) < 0) return -1;
        PREFETCH(*SLOT(record, create_revision));
        PREFETCH(*SLOT(record, mod_revision));
        PREFETCH(*SLOT(record, value));
    }
    return 0;
}

/* Return a key's last version at a revision, which may be a tombstone, or None. */
static PyObject *version_at(PyObject *versions, PyObject *revision, PyObject *last_at) {
    PyObject *newest = newest_of(versions);
    if (check_record(newest) < 0) return NULL;
    int is_later = PyObject_RichCompareBool(*SLOT(newest, mod_revision), revision, Py_GT);
    if (is_later < 0) return NULL;
    if (!is_later) return Py_NewRef(newest);
    return PyObject_CallFunctionObjArgs(last_at, versions, revision, NULL);
}

/* Append a version unless it is None or a tombstone. */
static int append_existing(PyObject *found, PyObject *version) {
    if (version == Py_None) return 0;
    if (check_record(version) < 0) return -1;
    int exists = PyObject_IsTrue(*SLOT(version, version));
    return exists > 0 ? PyList_Append(found, version) : exists;
}

static int append_group(PyObject *found, PyObject **group, Py_ssize_t count, PyObject *revision,
                        PyObject *last_at) {
    int status = 0;
    /* `last_at` runs Python code, so take strong references. */
    for (Py_ssize_t at = 0; at < count; at++) Py_INCREF(group[at]);
    for (Py_ssize_t at = 0; !status && at < count; at++) {
        PyObject *version = version_at(group[at], revision, last_at);
        status = version ? append_existing(found, version) : -1;
        Py_XDECREF(version);
    }
    for (Py_ssize_t at = 0; at < count; at++) Py_DECREF(group[at]);
    return status;
}

static PyObject *all_at(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *shards, *keys, *revision, *last_at;
    if (!PyArg_ParseTuple(args, "O!O!O!O", &PyList_Type, &shards, &PyList_Type, &keys,
                          &PyLong_Type, &revision, &last_at))
        return NULL;
    PyObject *found = PyList_New(0);
    for (Py_ssize_t start = 0; found && start < PyList_GET_SIZE(keys); start += GROUP_KEYS) {
        PyObject *group[GROUP_KEYS];
        Py_ssize_t count = Py_MIN(PyList_GET_SIZE(keys) - start, GROUP_KEYS);
        if (look_up(shards, PySequence_Fast_ITEMS(keys) + start, count, group) < 0 ||
            prefetch_records(group, count) < 0 ||
            append_group(found, group, count, revision, last_at) < 0)
            Py_CLEAR(found);
    }
    return found;
}

static PyObject *size_of(PyObject *Py_UNUSED(module), PyObject *args) {
    PyObject *records;
    if (!PyArg_ParseTuple(args, "O!", &PyList_Type, &records)) return NULL;
    Py_ssize_t size = 0;
    for (Py_ssize_t at = 0; at < PyList_GET_SIZE(records); at++) {
        PyObject *record = PyList_GET_ITEM(records, at);
        if (check_record(record) < 0) return NULL;
        Py_ssize_t key_bytes = PyBytes_Size(*SLOT(record, key));
        Py_ssize_t value_bytes = PyBytes_Size(*SLOT(record, value));
        if (key_bytes < 0 || value_bytes < 0) return NULL;
        size += key_bytes + value_bytes;
    }
    return PyLong_FromSsize_t(size);
}

/* Like `list.index`, but by identity, so that the other items are never loaded. */
static PyObject *index_of(PyObject *Py_UNUSED(module), PyObject *const *args, Py_ssize_t count) {
    if (count != 4 || !PyList_Check(args[0])) {
        PyErr_SetString(PyExc_TypeError, "expected a list, an item, a start and a stop");
        return NULL;
    }
    Py_ssize_t start = PyLong_AsSsize_t(args[2]);
    Py_ssize_t stop = PyErr_Occurred() ? -1 : PyLong_AsSsize_t(args[3]);
    if (PyErr_Occurred()) return NULL;
    for (Py_ssize_t at = Py_MAX(start, 0); at < Py_MIN(stop, PyList_GET_SIZE(args[0])); at++) {
        if (PyList_GET_ITEM(args[0], at) == args[1]) return PyLong_FromSsize_t(at);
    }
    PyErr_SetString(PyExc_ValueError, "the item is not in the list");
    return NULL;
}

/* --- The module -------------------------------------------------------------------------------- */

/* Find a field's offset. Return 0 unless it is a slot, as all msgspec struct fields are. */
static int find_offset(PyTypeObject *type, const char *name, Py_ssize_t *offset) {
    PyObject *slot = PyObject_GetAttrString((PyObject *)type, name);
    int is_slot = slot != NULL && Py_IS_TYPE(slot, &PyMemberDescr_Type) &&
                  ((PyMemberDescrObject *)slot)->d_member->type == T_OBJECT_EX;
    if (is_slot) *offset = ((PyMemberDescrObject *)slot)->d_member->offset;
    Py_XDECREF(slot);
    PyErr_Clear();
    return is_slot;
}

static PyObject *use_types(PyObject *Py_UNUSED(module), PyObject *args) {
    PyTypeObject *record, *history;
    if (!PyArg_ParseTuple(args, "O!O!", &PyType_Type, &record, &PyType_Type, &history)) return NULL;
    if (!find_offset(record, "key", &offsets.key) ||
        !find_offset(record, "create_revision", &offsets.create_revision) ||
        !find_offset(record, "mod_revision", &offsets.mod_revision) ||
        !find_offset(record, "version", &offsets.version) ||
        !find_offset(record, "value", &offsets.value) ||
        !find_offset(history, "newest", &offsets.newest))
        Py_RETURN_FALSE;
    Py_XSETREF(record_type, (PyTypeObject *)Py_NewRef(record));
    Py_XSETREF(history_type, (PyTypeObject *)Py_NewRef(history));
    Py_RETURN_TRUE;
}

static PyMethodDef methods[] = {
    {"all_at", all_at, METH_VARARGS, "Return the records of indexed keys at a revision."},
    {"index_of", (PyCFunction)(void (*)(void))index_of, METH_FASTCALL, "Find an item by identity."},
    {"size_of", size_of, METH_VARARGS, "Return the total size of the keys and values."},
    {"use_types", use_types, METH_VARARGS, "Register the types; return whether they are usable."},
    {NULL},
};

static struct PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, "_index", "Batched key index lookups.", 0, methods,
};

PyMODINIT_FUNC PyInit__index(void) { return PyModuleDef_Init(&definition); }
