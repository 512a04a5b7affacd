/* An HPACK decoder (RFC 7541): the optional C version of FieldDecoder in hpack_decode.py.

   Tests compare both versions with the hpack library. All input comes from the network, so every
   index is bounds-checked. */

#include <Python.h>
#include <stdint.h>

constexpr int FIELD_BYTES = 32; /* The overhead of a table entry (section 4.1). */
constexpr int SHIFT_MAX = 28;

/* One step of the Huffman decoder reads four bits. The table comes from hpack/huffman_table.py. */
typedef struct {
    uint8_t state, flags, byte;
} Step;

enum { COMPLETE = 1, EMITS = 2, FAILS = 4 };
static Step steps[256 * 16];

typedef struct {
    PyObject_HEAD
    PyObject *fixed;     /* The static table: a tuple. */
    PyObject **dynamic;  /* A ring of (name, value); the newest is at `newest`. */
    Py_ssize_t capacity; /* The size of the ring. */
    Py_ssize_t newest, count;
    size_t bytes, bytes_max, bytes_limit; /* Table size: current, maximum, hard limit. */
    size_t list_bytes_max;
    unsigned long long changes;
} FieldDecoder;

typedef struct {
    const uint8_t *at, *end;
} Block;

static int bad_block(void) {
    PyErr_SetString(PyExc_IndexError, "bad header block");
    return -1;
}

/* Read an integer (section 5.1) that starts in the `prefix` bits of its first byte. */
static int read_number(Block *block, unsigned prefix, uint64_t *number) {
    if (block->at == block->end) return bad_block();
    *number = *block->at++ & prefix;
    if (*number < prefix) return 0;
    for (int shift = 0; shift <= SHIFT_MAX; shift += 7) {
        if (block->at == block->end) return bad_block();
        uint8_t byte = *block->at++;
        *number += (uint64_t)(byte & 0x7F) << shift;
        if (byte < 0x80) return 0;
    }
    return bad_block();
}

static PyObject *unpack(const uint8_t *at, size_t size) {
    /* The shortest symbol has five bits. */
    PyBytesWriter *text = PyBytesWriter_Create((Py_ssize_t)(size * 8 / 5 + 1));
    if (text == nullptr) return nullptr;
    char *to = PyBytesWriter_GetData(text);
    Step step = {0, COMPLETE, 0};
    for (const uint8_t *end = at + size; at < end; at++) {
        for (int shift = 4; shift >= 0; shift -= 4) {
            step = steps[step.state * 16 + (*at >> shift & 15)];
            if (step.flags & FAILS) goto bad;
            if (step.flags & EMITS) *to++ = (char)step.byte;
        }
    }
    if (!(step.flags & COMPLETE)) goto bad;
    return PyBytesWriter_FinishWithPointer(text, to);
bad:
    PyBytesWriter_Discard(text);
    bad_block();
    return nullptr;
}

/* Read a string (section 5.2). */
static PyObject *read_string(Block *block) {
    uint64_t size;
    if (block->at == block->end) {
        bad_block();
        return nullptr;
    }
    bool is_huffman = *block->at & 0x80;
    if (read_number(block, 0x7F, &size) < 0) return nullptr;
    if (size > (uint64_t)(block->end - block->at)) {
        bad_block();
        return nullptr;
    }
    const uint8_t *start = block->at;
    block->at += size;
    if (is_huffman) return unpack(start, (size_t)size);
    return PyBytes_FromStringAndSize((const char *)start, (Py_ssize_t)size);
}

static size_t size_of(PyObject *field) {
    return FIELD_BYTES + (size_t)PyBytes_GET_SIZE(PyTuple_GET_ITEM(field, 0)) +
           (size_t)PyBytes_GET_SIZE(PyTuple_GET_ITEM(field, 1));
}

/* Return a borrowed reference to the field at an index of the combined tables. */
static PyObject *field_at(FieldDecoder *self, uint64_t index) {
    uint64_t fixed = (uint64_t)PyTuple_GET_SIZE(self->fixed);
    if (index >= 1 && index <= fixed) return PyTuple_GET_ITEM(self->fixed, (Py_ssize_t)index - 1);
    if (index > fixed && index - fixed <= (uint64_t)self->count) {
        Py_ssize_t age = (Py_ssize_t)(index - fixed) - 1;
        return self->dynamic[(self->newest + age) % self->capacity];
    }
    bad_block();
    return nullptr;
}

/* Drop the oldest fields until `needed` bytes are free (section 4.4). */
static void evict(FieldDecoder *self, size_t needed) {
    while (self->count && self->bytes + needed > self->bytes_max) {
        Py_ssize_t oldest = (self->newest + --self->count) % self->capacity;
        self->bytes -= size_of(self->dynamic[oldest]);
        Py_CLEAR(self->dynamic[oldest]);
    }
}

static void add(FieldDecoder *self, PyObject *field) {
    size_t size = size_of(field);
    self->changes++;
    evict(self, size);
    if (size > self->bytes_max) return;
    self->newest = (self->newest + self->capacity - 1) % self->capacity;
    self->dynamic[self->newest] = Py_NewRef(field);
    self->count++;
    self->bytes += size;
}

/* Read a literal field, with indexing (section 6.2.1) or without (section 6.2.2). */
static PyObject *read_literal(FieldDecoder *self, Block *block) {
    bool is_added = *block->at & 0x40;
    uint64_t index;
    if (read_number(block, is_added ? 0x3F : 0x0F, &index) < 0) return nullptr;
    PyObject *name;
    if (index) {
        PyObject *known = field_at(self, index);
        if (known == nullptr) return nullptr;
        name = Py_NewRef(PyTuple_GET_ITEM(known, 0));
    } else {
        name = read_string(block);
        if (name == nullptr) return nullptr;
    }
    PyObject *value = read_string(block);
    if (value == nullptr) {
        Py_DECREF(name);
        return nullptr;
    }
    PyObject *field = PyTuple_Pack(2, name, value);
    Py_DECREF(name);
    Py_DECREF(value);
    if (field != nullptr && is_added) add(self, field);
    return field;
}

static PyObject *read_field(FieldDecoder *self, Block *block) {
    if (*block->at & 0x80) {
        /* An indexed field (section 6.1). */
        uint64_t index;
        if (read_number(block, 0x7F, &index) < 0) return nullptr;
        return Py_XNewRef(field_at(self, index));
    }
    return read_literal(self, block);
}

/* Apply a dynamic table size update (section 6.3). */
static int resize(FieldDecoder *self, Block *block) {
    uint64_t size;
    if (read_number(block, 0x1F, &size) < 0) return -1;
    if (size > self->bytes_limit) return bad_block();
    self->bytes_max = (size_t)size;
    self->changes++;
    evict(self, 0);
    return 0;
}

static PyObject *decode(FieldDecoder *self, PyObject *data) {
    if (!PyBytes_Check(data)) {
        PyErr_SetString(PyExc_TypeError, "a header block must be bytes");
        return nullptr;
    }
    const uint8_t *start = (const uint8_t *)PyBytes_AS_STRING(data);
    Block block = {start, start + PyBytes_GET_SIZE(data)};
    PyObject *fields = PyList_New(0);
    size_t size = 0;
    while (fields != nullptr && block.at < block.end) {
        if ((*block.at & 0xE0) == 0x20) {
            /* Section 4.2: only the beginning of a block may change the size of the table. */
            if (PyList_GET_SIZE(fields) ? bad_block() : resize(self, &block)) Py_CLEAR(fields);
            continue;
        }
        PyObject *field = read_field(self, &block);
        if (field == nullptr || PyList_Append(fields, field) < 0) {
            Py_XDECREF(field);
            Py_CLEAR(fields);
            break;
        }
        size += size_of(field);
        Py_DECREF(field);
        if (size > self->list_bytes_max) {
            PyErr_SetString(PyExc_OverflowError, "header list too long");
            Py_CLEAR(fields);
        }
    }
    return fields;
}

/* --- The type --------------------------------------------------------------------------------- */

static PyObject *new_decoder(PyTypeObject *type, PyObject *args, PyObject *kwargs) {
    static char *names[] = {"fixed", "table_bytes_max", "list_bytes_max", nullptr};
    PyObject *fixed;
    Py_ssize_t table_bytes_max, list_bytes_max;
    if (!PyArg_ParseTupleAndKeywords(args, kwargs, "O!nn", names, &PyTuple_Type, &fixed,
                                     &table_bytes_max, &list_bytes_max))
        return nullptr;
    if (table_bytes_max < FIELD_BYTES || list_bytes_max < 0) {
        PyErr_SetString(PyExc_ValueError, "the table must fit at least one field");
        return nullptr;
    }
    for (Py_ssize_t place = 0; place < PyTuple_GET_SIZE(fixed); place++) {
        PyObject *field = PyTuple_GET_ITEM(fixed, place);
        if (!PyTuple_Check(field) || PyTuple_GET_SIZE(field) != 2 ||
            !PyBytes_Check(PyTuple_GET_ITEM(field, 0)) ||
            !PyBytes_Check(PyTuple_GET_ITEM(field, 1))) {
            PyErr_SetString(PyExc_TypeError, "a field must be a pair of bytes");
            return nullptr;
        }
    }
    FieldDecoder *self = (FieldDecoder *)type->tp_alloc(type, 0);
    if (self == nullptr) return nullptr;
    self->capacity = table_bytes_max / FIELD_BYTES;
    self->dynamic = PyMem_Calloc((size_t)self->capacity, sizeof(PyObject *));
    if (self->dynamic == nullptr) {
        Py_DECREF(self);
        return PyErr_NoMemory();
    }
    self->fixed = Py_NewRef(fixed);
    self->bytes_max = self->bytes_limit = (size_t)table_bytes_max;
    self->list_bytes_max = (size_t)list_bytes_max;
    return (PyObject *)self;
}

static void dealloc(FieldDecoder *self) {
    PyTypeObject *type = Py_TYPE(self);
    if (self->dynamic != nullptr)
        for (Py_ssize_t place = 0; place < self->capacity; place++) Py_XDECREF(self->dynamic[place]);
    PyMem_Free(self->dynamic);
    Py_XDECREF(self->fixed);
    type->tp_free(self);
    Py_DECREF(type);
}

static PyObject *table_changes(FieldDecoder *self, void *) {
    return PyLong_FromUnsignedLongLong(self->changes);
}

static PyObject *dynamic_table(FieldDecoder *self, void *) {
    PyObject *fields = PyList_New(self->count);
    for (Py_ssize_t age = 0; fields != nullptr && age < self->count; age++)
        PyList_SET_ITEM(fields, age,
                        Py_NewRef(self->dynamic[(self->newest + age) % self->capacity]));
    return fields;
}

static PyMethodDef methods[] = {
    {"decode", (PyCFunction)decode, METH_O, "Decode a complete header block."},
    {},
};
static PyGetSetDef attributes[] = {
    {"table_changes", (getter)table_changes, .doc = "How often the dynamic table changed."},
    {"dynamic_table", (getter)dynamic_table, .doc = "The dynamic table, newest field first."},
    {},
};
static PyType_Slot slots[] = {
    {Py_tp_doc, "The decoder of one connection."},
    {Py_tp_new, new_decoder},
    {Py_tp_dealloc, dealloc},
    {Py_tp_methods, methods},
    {Py_tp_getset, attributes},
    {},
};
static PyType_Spec spec = {
    "kvstore.shared.http.h2._hpack.FieldDecoder", sizeof(FieldDecoder), 0, Py_TPFLAGS_DEFAULT, slots,
};

/* --- The module ------------------------------------------------------------------------------- */

static int load_steps() {
    PyObject *rows = PyImport_ImportModuleAttrString("hpack.huffman_table", "HUFFMAN_TABLE");
    int status = -1;
    if (rows != nullptr && PyList_Check(rows) && PyList_GET_SIZE(rows) == 256 * 16) {
        status = 0;
        for (Py_ssize_t place = 0; !status && place < 256 * 16; place++) {
            Step *step = &steps[place];
            if (!PyArg_ParseTuple(PyList_GET_ITEM(rows, place), "bbb", &step->state, &step->flags,
                                  &step->byte))
                status = -1;
        }
    }
    if (status && !PyErr_Occurred())
        PyErr_SetString(PyExc_ImportError, "unexpected layout of hpack's Huffman table");
    Py_XDECREF(rows);
    return status;
}

static int fill_module(PyObject *module) {
    if (load_steps() < 0) return -1;
    return PyModule_Add(module, "FieldDecoder", PyType_FromSpec(&spec));
}

static PyModuleDef_Slot module_slots[] = {{Py_mod_exec, fill_module}, {}};
static struct PyModuleDef definition = {
    .m_base = PyModuleDef_HEAD_INIT,
    .m_name = "_hpack",
    .m_doc = "Decodes the fields of header blocks.",
    .m_slots = module_slots,
};

PyMODINIT_FUNC PyInit__hpack() { return PyModuleDef_Init(&definition); }
