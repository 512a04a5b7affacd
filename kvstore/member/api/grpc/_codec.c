/* The protobuf codec: a C version of encode.py and decode.py, built if a compiler is available.

   `encode` writes the same bytes as encode.py. `decode` handles the common cases and returns None
   otherwise, leaving it to decode.py to report errors, merge messages and skip unknown fields.
   Its input comes from the network, so every length is checked. */

#include <Python.h>
#include <stdint.h>

constexpr int FIELDS_MAX = 40; /* Per record. */
constexpr int NUMBER_MAX = 127;
constexpr int DEPTH_MAX = 100;
constexpr int APART_BYTES = 512; /* A value this large becomes its own chunk. */
constexpr int MESSAGE_WORK = 128; /* Minimum cost of encoding a message, in bytes copied. */

/* In the order of FieldKind. */
enum { BYTES, STRING, BOOL, INT64, UINT64, UINT32, ENUM, MESSAGE };
enum { SINGLE, LIST, TUPLE };
enum { VARINT = 0, LENGTH = 2 };

typedef struct Plan Plan;

typedef struct {
    PyObject *name;
    PyObject *blank; /* The default for an absent field. */
    Plan *message;
    unsigned number, kind, repeated;
    int is_optional; /* Zero is written, and None is not. */
    int is_of_oneof;
} Field;

/* How to encode and decode one record type. There are only a few hundred, so none is freed. */
struct Plan {
    PyObject *record;
    Py_ssize_t count;
    bool is_broken; /* Its fields could not be read. */
    Field fields[FIELDS_MAX];
    uint8_t places[NUMBER_MAX + 1]; /* Field number to field index plus one. */
};

static PyObject *plans;   /* Record type to plan capsule. */
static PyObject *rows_of; /* Callback that describes a record's fields. */

static Plan *plan_of(PyObject *record);

static int fill_field(Field *field, PyObject *row) {
    PyObject *message;
    if (!PyArg_ParseTuple(row, "UIIIppOO", &field->name, &field->number, &field->kind,
                          &field->repeated, &field->is_optional, &field->is_of_oneof, &message,
                          &field->blank))
        return -1;
    if (field->number < 1 || field->number > NUMBER_MAX || field->kind > MESSAGE ||
        field->repeated > TUPLE || (field->kind == MESSAGE) != (message != Py_None)) {
        PyErr_Format(PyExc_ValueError, "unsupported field %R", row);
        return -1;
    }
    Py_INCREF(field->name);
    Py_INCREF(field->blank);
    if (message != Py_None && (field->message = plan_of(message)) == nullptr) return -1;
    return 0;
}

static int fill_plan(Plan *plan) {
    PyObject *made = PyObject_CallOneArg(rows_of, plan->record);
    PyObject *rows = made ? PySequence_Tuple(made) : nullptr;
    Py_XDECREF(made);
    if (rows == nullptr) return -1;
    Py_ssize_t count = PyTuple_GET_SIZE(rows);
    int status = count <= FIELDS_MAX ? 0 : -1;
    if (status) PyErr_Format(PyExc_ValueError, "%R has too many fields", plan->record);
    for (Py_ssize_t place = 0; !status && place < count; place++) {
        status = fill_field(&plan->fields[place], PyTuple_GET_ITEM(rows, place));
        if (!status) plan->places[plan->fields[place].number] = (uint8_t)(place + 1);
    }
    plan->count = count;
    Py_DECREF(rows);
    return status;
}

static Plan *plan_of(PyObject *record) {
    PyObject *capsule = PyDict_GetItemWithError(plans, record);
    if (capsule != nullptr) {
        Plan *known = PyCapsule_GetPointer(capsule, nullptr);
        if (!known->is_broken) return known;
        PyErr_Format(PyExc_TypeError, "unsupported record type %R", record);
        return nullptr;
    }
    if (PyErr_Occurred()) return nullptr;
    Plan *plan = PyMem_Calloc(1, sizeof(Plan));
    capsule = plan ? PyCapsule_New(plan, nullptr, nullptr) : PyErr_NoMemory();
    if (capsule == nullptr) return nullptr;
    plan->record = Py_NewRef(record);
    /* Register the plan before filling it in, because messages can be recursive. */
    int status = PyDict_SetItem(plans, record, capsule);
    Py_DECREF(capsule);
    if (status < 0 || fill_plan(plan) < 0) {
        plan->is_broken = true;
        return nullptr;
    }
    return plan;
}

/* --- Writing ----------------------------------------------------------------------------------- */

/* Messages are written back to front, so each length is known by the time it is needed. */
typedef struct {
    uint8_t *memory;
    size_t size;
    size_t at;            /* Offset of the last byte written; the space before it is free. */
    Py_ssize_t work_left; /* In bytes, plus MESSAGE_WORK per nested message. */
    PyObject *chunks;     /* Finished chunks, last first; NULL for contiguous output. */
    size_t chunks_bytes;
    uint8_t first[4096];
} Writer;

static int make_room(Writer *writer, size_t needed) {
    if (writer->at >= needed) return 0;
    size_t used = writer->size - writer->at;
    if (needed > PY_SSIZE_T_MAX / 4 || used > PY_SSIZE_T_MAX / 4) {
        PyErr_NoMemory();
        return -1;
    }
    size_t size = 2 * (used + needed);
    uint8_t *memory = PyMem_Malloc(size);
    if (memory == nullptr) {
        PyErr_NoMemory();
        return -1;
    }
    memcpy(memory + size - used, writer->memory + writer->at, used);
    if (writer->memory != writer->first) PyMem_Free(writer->memory);
    writer->memory = memory;
    writer->size = size;
    writer->at = size - used;
    return 0;
}

static size_t written(const Writer *writer) {
    return writer->chunks_bytes + writer->size - writer->at;
}

static int put_bytes(Writer *writer, const void *data, size_t size) {
    writer->work_left -= (Py_ssize_t)size;
    if (writer->work_left < 0 || make_room(writer, size) < 0) return -1;
    writer->at -= size;
    memcpy(writer->memory + writer->at, data, size);
    return 0;
}

static int put_varint(Writer *writer, uint64_t number) {
    uint8_t groups[10];
    size_t count = 0;
    while (number > 127) {
        groups[count++] = (uint8_t)(number & 127) | 128;
        number >>= 7;
    }
    groups[count++] = (uint8_t)number;
    return put_bytes(writer, groups, count);
}

static int put_tag(Writer *writer, unsigned number, unsigned wire) {
    return put_varint(writer, (uint64_t)number << 3 | wire);
}

static int put_length_and_tag(Writer *writer, unsigned number, size_t length) {
    return put_varint(writer, length) < 0 ? -1 : put_tag(writer, number, LENGTH);
}

/* Return the bytes written since the last chunk. */
static PyObject *take_bytes(Writer *writer) {
    size_t size = writer->size - writer->at;
    const char *start = (const char *)writer->memory + writer->at;
    writer->at = writer->size;
    return PyBytes_FromStringAndSize(start, (Py_ssize_t)size);
}

static int add_chunk(Writer *writer, PyObject *chunk) {
    if (chunk == nullptr || PyList_Append(writer->chunks, chunk) < 0) return -1;
    writer->chunks_bytes += (size_t)PyBytes_GET_SIZE(chunk);
    return 0;
}

/* End the current chunk, and add the value as a chunk without copying it. */
static int put_apart(Writer *writer, PyObject *value) {
    if (writer->at < writer->size) {
        PyObject *behind = take_bytes(writer);
        int status = add_chunk(writer, behind);
        Py_XDECREF(behind);
        if (status < 0) return -1;
    }
    return value == nullptr ? 0 : add_chunk(writer, value);
}

static int put_number(Writer *writer, PyObject *value) {
    unsigned long long number = PyLong_AsUnsignedLongLongMask(value);
    if (number == (unsigned long long)-1 && PyErr_Occurred()) return -1;
    return put_varint(writer, number);
}

static int put_message(Writer *writer, const Plan *plan, PyObject *message);

/* Write one value and its tag. */
static int put_value(Writer *writer, const Field *field, PyObject *value) {
    size_t before = written(writer);
    if (field->kind == BYTES && writer->chunks != nullptr && PyBytes_CheckExact(value) &&
        PyBytes_GET_SIZE(value) >= APART_BYTES) {
        if (put_apart(writer, value) < 0) return -1;
    } else if (field->kind == BYTES) {
        Py_buffer buffer;
        if (PyObject_GetBuffer(value, &buffer, PyBUF_SIMPLE) < 0) return -1;
        int status = put_bytes(writer, buffer.buf, (size_t)buffer.len);
        PyBuffer_Release(&buffer);
        if (status < 0) return -1;
    } else if (field->kind == STRING) {
        Py_ssize_t size;
        const char *text = PyUnicode_AsUTF8AndSize(value, &size);
        if (text == nullptr || put_bytes(writer, text, (size_t)size) < 0) return -1;
    } else if (field->kind == MESSAGE) {
        if (put_message(writer, field->message, value) < 0) return -1;
    } else {
        return put_number(writer, value) < 0 ? -1 : put_tag(writer, field->number, VARINT);
    }
    return put_length_and_tag(writer, field->number, written(writer) - before);
}

static int put_items(Writer *writer, const Field *field, PyObject *value) {
    PyObject *items = PySequence_Fast(value, "expected a list or a tuple");
    if (items == nullptr) return -1;
    bool is_packed = field->kind != BYTES && field->kind != STRING && field->kind != MESSAGE;
    size_t before = written(writer);
    int status = 0;
    for (Py_ssize_t place = PySequence_Fast_GET_SIZE(items); !status && place-- > 0;) {
        PyObject *item = PySequence_Fast_GET_ITEM(items, place);
        status = is_packed ? put_number(writer, item) : put_value(writer, field, item);
    }
    if (!status && is_packed)
        status = put_length_and_tag(writer, field->number, written(writer) - before);
    Py_DECREF(items);
    return status;
}

static int put_message(Writer *writer, const Plan *plan, PyObject *message) {
    if ((PyObject *)Py_TYPE(message) != plan->record) {
        PyErr_Format(PyExc_TypeError, "%R is not a %R", message, plan->record);
        return -1;
    }
    if (Py_EnterRecursiveCall(" while encoding a message")) return -1;
    writer->work_left -= MESSAGE_WORK;
    int status = 0;
    for (Py_ssize_t place = plan->count; !status && place-- > 0;) {
        const Field *field = &plan->fields[place];
        PyObject *value = PyObject_GetAttr(message, field->name);
        if (value == nullptr) {
            status = -1;
            break;
        }
        bool counts = value != Py_None && (field->is_optional || PyObject_IsTrue(value));
        if (counts)
            status = field->repeated == SINGLE ? put_value(writer, field, value)
                                               : put_items(writer, field, value);
        Py_DECREF(value);
    }
    Py_LeaveRecursiveCall();
    return status;
}

static void start_writing(Writer *writer, Py_ssize_t work_max) {
    writer->memory = writer->first;
    writer->size = writer->at = sizeof(writer->first);
    writer->work_left = work_max;
    writer->chunks = nullptr;
    writer->chunks_bytes = 0;
}

static int put_any(Writer *writer, PyObject *message) {
    Plan *plan = plan_of((PyObject *)Py_TYPE(message));
    return plan == nullptr ? -1 : put_message(writer, plan, message);
}

static void stop_writing(Writer *writer) {
    if (writer->memory != writer->first) PyMem_Free(writer->memory);
}

static PyObject *encode(PyObject *, PyObject *message) {
    Writer writer;
    start_writing(&writer, PY_SSIZE_T_MAX);
    PyObject *made = put_any(&writer, message) < 0 ? nullptr : take_bytes(&writer);
    stop_writing(&writer);
    return made;
}

static PyObject *encode_short(PyObject *, PyObject *args) {
    PyObject *message;
    Py_ssize_t work_max;
    if (!PyArg_ParseTuple(args, "On", &message, &work_max)) return nullptr;
    Writer writer;
    start_writing(&writer, work_max);
    PyObject *made = put_any(&writer, message) < 0 ? nullptr : take_bytes(&writer);
    stop_writing(&writer);
    /* NULL without an exception means that the work limit was exceeded. */
    if (made == nullptr && !PyErr_Occurred()) Py_RETURN_NONE;
    return made;
}

static PyObject *encode_pieces(PyObject *, PyObject *message) {
    Writer writer;
    start_writing(&writer, PY_SSIZE_T_MAX);
    writer.chunks = PyList_New(0);
    if (writer.chunks != nullptr &&
        (put_any(&writer, message) < 0 || put_apart(&writer, nullptr) < 0 ||
         PyList_Reverse(writer.chunks) < 0))
        Py_CLEAR(writer.chunks);
    stop_writing(&writer);
    return writer.chunks;
}

/* --- Reading ----------------------------------------------------------------------------------- */

typedef struct {
    const uint8_t *at, *end;
} Span;

typedef struct {
    Py_ssize_t fields_left;
    int depth;
} Work;

/* Read a varint of at most bytes_max bytes. Fail if it is longer, truncated or over 64 bits. */
static bool read_varint(Span *span, int bytes_max, uint64_t *number) {
    *number = 0;
    for (int shift = 0; shift < 7 * bytes_max && span->at < span->end; shift += 7) {
        uint8_t byte = *span->at++;
        if (shift == 63 && byte > 1) return false;
        *number |= (uint64_t)(byte & 127) << shift;
        if (byte < 128) return true;
    }
    return false;
}

static PyObject *read_message(const Plan *plan, Span span, Work *work);

/* Read the value after a tag. NULL without an exception means: fall back to Python. */
static PyObject *read_value(const Field *field, unsigned wire, Span *span, Work *work) {
    uint64_t number;
    bool has_length = field->kind == BYTES || field->kind == STRING || field->kind == MESSAGE;
    if (wire != (has_length ? LENGTH : VARINT)) return nullptr;
    if (!read_varint(span, has_length ? 4 : 10, &number)) return nullptr;
    if (has_length) {
        if (number > (uint64_t)(span->end - span->at)) return nullptr;
        Span content = {span->at, span->at + number};
        span->at = content.end;
        if (field->kind == MESSAGE) return read_message(field->message, content, work);
        if (field->kind == BYTES)
            return PyBytes_FromStringAndSize((const char *)content.at, (Py_ssize_t)number);
        PyObject *text = PyUnicode_FromStringAndSize((const char *)content.at, (Py_ssize_t)number);
        if (text == nullptr && PyErr_ExceptionMatches(PyExc_UnicodeDecodeError)) PyErr_Clear();
        return text;
    }
    switch (field->kind) {
        case BOOL: return PyBool_FromLong(number != 0);
        case INT64: return PyLong_FromLongLong((int64_t)number);
        case UINT64: return PyLong_FromUnsignedLongLong(number);
        case UINT32: return PyLong_FromUnsignedLong((uint32_t)number);
        default: return PyLong_FromLong((int32_t)(uint32_t)number);
    }
}

/* Store a value, stealing the reference. Return false to fall back to Python. */
static bool keep_value(const Plan *plan, const Field *field, PyObject **values, PyObject *value) {
    PyObject **place = &values[field - plan->fields];
    if (field->repeated != SINGLE) {
        if (*place == nullptr) *place = PyList_New(0);
        int status = *place ? PyList_Append(*place, value) : -1;
        Py_DECREF(value);
        return status == 0;
    }
    bool is_plain = *place == nullptr || field->kind != MESSAGE;
    for (Py_ssize_t other = 0; field->is_of_oneof && other < plan->count; other++)
        if (&values[other] != place && values[other] != nullptr && plan->fields[other].is_of_oneof)
            is_plain = false;
    if (!is_plain) {
        Py_DECREF(value);
        return false;
    }
    Py_XSETREF(*place, value);
    return true;
}

/* Fill in defaults for absent fields, and convert lists to tuples where declared. */
static bool complete(const Plan *plan, PyObject **values) {
    for (Py_ssize_t place = 0; place < plan->count; place++) {
        const Field *field = &plan->fields[place];
        if (values[place] == nullptr)
            values[place] = field->repeated == LIST ? PyList_New(0) : Py_NewRef(field->blank);
        else if (field->repeated == TUPLE)
            Py_SETREF(values[place], PyList_AsTuple(values[place]));
        if (values[place] == nullptr) return false;
    }
    return true;
}

/* Read a record. NULL without an exception means: fall back to Python. */
static PyObject *read_message(const Plan *plan, Span span, Work *work) {
    PyObject *values[FIELDS_MAX] = {};
    PyObject *made = nullptr;
    if (++work->depth > DEPTH_MAX) return nullptr;
    while (span.at < span.end) {
        uint64_t tag;
        if (!read_varint(&span, 2, &tag) || tag >> 3 > NUMBER_MAX || work->fields_left-- <= 0)
            goto done;
        unsigned place = plan->places[tag >> 3];
        if (!place) goto done;
        const Field *field = &plan->fields[place - 1];
        PyObject *value = read_value(field, tag & 7, &span, work);
        if (value == nullptr || !keep_value(plan, field, values, value)) goto done;
    }
    if (complete(plan, values))
        made = PyObject_Vectorcall(plan->record, values, (size_t)plan->count, nullptr);
done:
    work->depth--;
    for (Py_ssize_t place = 0; place < plan->count; place++) Py_XDECREF(values[place]);
    return made;
}

static PyObject *decode(PyObject *, PyObject *args) {
    PyObject *record;
    const char *data;
    Py_ssize_t size;
    Work work = {0, 0};
    if (!PyArg_ParseTuple(args, "Oy#n", &record, &data, &size, &work.fields_left)) return nullptr;
    Plan *plan = plan_of(record);
    if (plan == nullptr) return nullptr;
    Span span = {(const uint8_t *)data, (const uint8_t *)data + size};
    PyObject *made = read_message(plan, span, &work);
    if (made == nullptr && !PyErr_Occurred()) Py_RETURN_NONE;
    return made;
}

/* --- The module -------------------------------------------------------------------------------- */

static PyObject *use_rows(PyObject *, PyObject *function) {
    Py_XSETREF(rows_of, Py_NewRef(function));
    PyDict_Clear(plans);
    Py_RETURN_NONE;
}

static PyMethodDef methods[] = {
    {"encode", encode, METH_O, "Encode a message."},
    {"encode_short", encode_short, METH_VARARGS, "Encode a message, or return None if too costly."},
    {"encode_pieces", encode_pieces, METH_O, "Encode as chunks without copying large values."},
    {"decode", decode, METH_VARARGS, "Decode a message, or return None if it is unusual."},
    {"use_rows", use_rows, METH_O, "Set the callback that describes a record's fields."},
    {},
};

static int fill_module(PyObject *) {
    if (plans == nullptr) plans = PyDict_New();
    return plans ? 0 : -1;
}

static PyModuleDef_Slot module_slots[] = {{Py_mod_exec, fill_module}, {}};
static struct PyModuleDef definition = {
    .m_base = PyModuleDef_HEAD_INIT,
    .m_name = "_codec",
    .m_doc = "The protobuf codec.",
    .m_methods = methods,
    .m_slots = module_slots,
};

PyMODINIT_FUNC PyInit__codec() { return PyModuleDef_Init(&definition); }
