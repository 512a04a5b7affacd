/* C implementations of `all_at` and `size_of` in key_index.py, and of `_locate` in
   revision_log.py.

   Records are allocated in write order but listed in key order, so each lookup is a cache miss.
   Python finishes one key before starting the next. This module runs each step for a group of
   keys, so that the memory loads overlap. It is built only if a C compiler is available. */

#include <Python.h>

constexpr int GROUP_KEYS = 64;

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
    if (object != nullptr && Py_IS_TYPE(object, record_type)) return 0;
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
        group[at] = shard ? PyDict_GetItemWithError(shard, keys[at]) : nullptr;
        if (group[at] == nullptr) {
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
    if (check_record(newest) < 0) return nullptr;
    int is_later = PyObject_RichCompareBool(*SLOT(newest, mod_revision), revision, Py_GT);
    if (is_later < 0) return nullptr;
    if (!is_later) return Py_NewRef(newest);
    return PyObject_CallFunctionObjArgs(last_at, versions, revision, nullptr);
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

static PyObject *all_at(PyObject *, PyObject *args) {
    PyObject *shards, *keys, *revision, *last_at;
    if (!PyArg_ParseTuple(args, "O!O!O!O", &PyList_Type, &shards, &PyList_Type, &keys,
                          &PyLong_Type, &revision, &last_at))
        return nullptr;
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

static PyObject *size_of(PyObject *, PyObject *args) {
    PyObject *records;
    if (!PyArg_ParseTuple(args, "O!", &PyList_Type, &records)) return nullptr;
    Py_ssize_t size = 0;
    for (Py_ssize_t at = 0; at < PyList_GET_SIZE(records); at++) {
        PyObject *record = PyList_GET_ITEM(records, at);
        if (check_record(record) < 0) return nullptr;
        Py_ssize_t key_bytes = PyBytes_Size(*SLOT(record, key));
        Py_ssize_t value_bytes = PyBytes_Size(*SLOT(record, value));
        if (key_bytes < 0 || value_bytes < 0) return nullptr;
        size += key_bytes + value_bytes;
    }
    return PyLong_FromSsize_t(size);
}

/* Like `bisect_left` on an array("q"). Return -1 on failure. */
static Py_ssize_t bisect_array(PyObject *array, long long wanted) {
    Py_buffer view;
    if (PyObject_GetBuffer(array, &view, PyBUF_SIMPLE) < 0) return -1;
    const long long *items = view.buf;
    Py_ssize_t low = 0, high = view.len / (Py_ssize_t)sizeof *items;
    while (low < high) {
        Py_ssize_t middle = low + (high - low) / 2;
        if (items[middle] < wanted) low = middle + 1;
        else high = middle;
    }
    PyBuffer_Release(&view);
    return low;
}

static PyObject *records_name, *revisions_name;

/* Return a version's position in a block, or -1. Check for an error in that case. */
static Py_ssize_t position_in(PyObject *block, PyObject *record, long long revision, Py_ssize_t slots) {
    PyObject *revisions = PyObject_GetAttr(block, revisions_name);
    if (revisions == nullptr) return -1;
    Py_ssize_t low = bisect_array(revisions, revision), found = -1;
    Py_DECREF(revisions);
    PyObject *records = low < 0 ? nullptr : PyObject_GetAttr(block, records_name);
    if (records == nullptr) return -1;
    Py_ssize_t size = PyList_Size(records);
    /* Versions are unique, so the other records are never loaded. */
    for (Py_ssize_t at = low; found < 0 && at < size && at - low < slots; at++) {
        if (PyList_GET_ITEM(records, at) == record) found = at;
    }
    Py_DECREF(records);
    return found;
}

static PyObject *locate(PyObject *, PyObject *const *args, Py_ssize_t count) {
    if (count != 5 || !PyList_Check(args[1])) {
        PyErr_SetString(PyExc_TypeError, "expected an array, a list, a record and two integers");
        return nullptr;
    }
    long long revision = PyLong_AsLongLong(args[3]);
    Py_ssize_t slots = PyErr_Occurred() ? -1 : PyLong_AsSsize_t(args[4]);
    Py_ssize_t next = PyErr_Occurred() ? -1 : bisect_array(args[0], revision);
    if (next < 0) return nullptr;
    for (Py_ssize_t index = Py_MAX(next - 1, 0); index < PyList_GET_SIZE(args[1]); index++) {
        PyObject *block = PyList_GET_ITEM(args[1], index);
        if (block == Py_None) continue;
        Py_ssize_t at = position_in(block, args[2], revision, slots);
        if (at >= 0) return Py_BuildValue("nn", index, at);
        if (PyErr_Occurred()) return nullptr;
    }
    PyErr_SetString(PyExc_AssertionError, "version not found near the start of its revision");
    return nullptr;
}

/* --- The module -------------------------------------------------------------------------------- */

/* Find a field's offset. Return false unless it is a slot, as all msgspec struct fields are. */
static bool find_offset(PyTypeObject *type, const char *name, Py_ssize_t *offset) {
    PyObject *slot = PyObject_GetAttrString((PyObject *)type, name);
    bool is_slot = slot != nullptr && Py_IS_TYPE(slot, &PyMemberDescr_Type) &&
                  ((PyMemberDescrObject *)slot)->d_member->type == Py_T_OBJECT_EX;
    if (is_slot) *offset = ((PyMemberDescrObject *)slot)->d_member->offset;
    Py_XDECREF(slot);
    PyErr_Clear();
    return is_slot;
}

static PyObject *use_types(PyObject *, PyObject *args) {
    PyTypeObject *record, *history;
    if (!PyArg_ParseTuple(args, "O!O!", &PyType_Type, &record, &PyType_Type, &history))
        return nullptr;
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
    {"locate", (PyCFunction)(void (*)())locate, METH_FASTCALL, "Find a version in the log."},
    {"size_of", size_of, METH_VARARGS, "Return the total size of the keys and values."},
    {"use_types", use_types, METH_VARARGS, "Register the types; return whether they are usable."},
    {},
};

static struct PyModuleDef definition = {
    .m_base = PyModuleDef_HEAD_INIT,
    .m_name = "_index",
    .m_doc = "Batched key index lookups.",
    .m_methods = methods,
};

PyMODINIT_FUNC PyInit__index() {
    records_name = PyUnicode_InternFromString("records");
    revisions_name = PyUnicode_InternFromString("revisions");
    return records_name && revisions_name ? PyModuleDef_Init(&definition) : nullptr;
}
