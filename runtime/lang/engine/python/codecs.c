// The module _perigee_codecs exposes libbz2 and liblzma, which componentize-py's CPython lacks. _perigee_compression.py implements
// _bz2 and _lzma on top of it.
#include <stdint.h>
#include <stdlib.h>

#include <bzlib.h>
#include <lzma.h>

// These declarations are part of CPython's stable ABI. componentize-py ships no headers.
typedef struct { intptr_t references; void *type; } PyObject;
typedef struct { const char *name; PyObject *(*function)(PyObject *, PyObject *); int flags; const char *doc; } PyMethodDef;
typedef struct {
	struct { PyObject object; void *init; intptr_t index; void *copy; } base;
	const char *name, *doc;
	intptr_t size;
	PyMethodDef *methods;
	void *slots, *traverse, *clear, *free;
} PyModuleDef;
enum { METH_VARARGS = 1 };
int PyArg_ParseTuple(PyObject *, const char *, ...);
PyObject *Py_BuildValue(const char *, ...);
PyObject *PyCapsule_New(void *, const char *, void (*)(PyObject *));
void *PyCapsule_GetPointer(PyObject *, const char *);
PyObject *PyErr_NoMemory(void);
PyObject *PyModuleDef_Init(PyModuleDef *);

enum { BZ2_ENCODER, BZ2_DECODER, XZ_ENCODER, ALONE_ENCODER, RAW_ENCODER, AUTO_DECODER, XZ_DECODER, ALONE_DECODER, RAW_DECODER };

typedef struct {
	int kind;
	bz_stream bz2;
	lzma_stream lzma;
} Stream;

static const char capsule_name[] = "_perigee_codecs.stream";

// libbz2 calls this function when one of its assertions fails.
void bz_internal_error(int code) { abort(); }

static void destroy(PyObject *capsule) {
	Stream *s = PyCapsule_GetPointer(capsule, capsule_name);
	switch (s->kind) {
	case BZ2_ENCODER: BZ2_bzCompressEnd(&s->bz2); break;
	case BZ2_DECODER: BZ2_bzDecompressEnd(&s->bz2); break;
	default: lzma_end(&s->lzma);
	}
	free(s);
}

static int initialize(Stream *s, uint64_t option, const lzma_filter *filters) {
	switch (s->kind) {
	case BZ2_ENCODER: return BZ2_bzCompressInit(&s->bz2, option, 0, 0);
	case BZ2_DECODER: return BZ2_bzDecompressInit(&s->bz2, 0, 0);
	case XZ_ENCODER: return lzma_stream_encoder(&s->lzma, filters, option);
	case ALONE_ENCODER: return filters[0].id == LZMA_FILTER_LZMA1 ? lzma_alone_encoder(&s->lzma, filters[0].options) : LZMA_OPTIONS_ERROR;
	case RAW_ENCODER: return lzma_raw_encoder(&s->lzma, filters);
	case AUTO_DECODER: return lzma_auto_decoder(&s->lzma, option, LZMA_TELL_ANY_CHECK);
	case XZ_DECODER: return lzma_stream_decoder(&s->lzma, option, LZMA_TELL_ANY_CHECK);
	case ALONE_DECODER: return lzma_alone_decoder(&s->lzma, option);
	case RAW_DECODER: return lzma_raw_decoder(&s->lzma, filters);
	}
	return LZMA_PROG_ERROR;
}

// create(kind, option, filters) returns (status, stream). The option is the level of a bzip2 encoder, the integrity
// check of an xz encoder, or the memory limit of a decoder. The filters are in the notation of `xz --filters`.
static PyObject *create(PyObject *module, PyObject *args) {
	int kind;
	unsigned long long option;
	const char *chain;
	if (!PyArg_ParseTuple(args, "iKs", &kind, &option, &chain)) return NULL;
	Stream *s = calloc(1, sizeof *s);
	if (!s) return PyErr_NoMemory();
	s->kind = kind;
	lzma_filter filters[LZMA_FILTERS_MAX + 1] = {{.id = LZMA_VLI_UNKNOWN}};
	int status = LZMA_OPTIONS_ERROR;
	if (!*chain || !lzma_str_to_filters(chain, NULL, filters, LZMA_STR_ALL_FILTERS, NULL)) status = initialize(s, option, filters);
	lzma_filters_free(filters, NULL);
	return Py_BuildValue("iN", status, PyCapsule_New(s, capsule_name, destroy));
}

// run(stream, input, offset, finish, limit) returns (status, new offset, at most limit bytes of output, integrity check).
static PyObject *run(PyObject *module, PyObject *args) {
	PyObject *capsule;
	char *input;
	size_t size, offset, limit, unread, unwritten;
	int finish, status, check = 0;
	if (!PyArg_ParseTuple(args, "Oy#npn", &capsule, &input, &size, &offset, &finish, &limit)) return NULL;
	Stream *s = PyCapsule_GetPointer(capsule, capsule_name);
	if (!s) return NULL;
	char *output = malloc(limit ? limit : 1);
	if (!output) return PyErr_NoMemory();
	if (offset > size) offset = size;
	if (s->kind <= BZ2_DECODER) {
		bz_stream *z = &s->bz2;
		z->next_in = input + offset, z->avail_in = size - offset, z->next_out = output, z->avail_out = limit;
		status = s->kind == BZ2_ENCODER ? BZ2_bzCompress(z, finish ? BZ_FINISH : BZ_RUN) : BZ2_bzDecompress(z);
		unread = z->avail_in, unwritten = z->avail_out;
	} else {
		lzma_stream *z = &s->lzma;
		z->next_in = (uint8_t *)input + offset, z->avail_in = size - offset, z->next_out = (uint8_t *)output, z->avail_out = limit;
		status = lzma_code(z, finish ? LZMA_FINISH : LZMA_RUN);
		if (status == LZMA_GET_CHECK) check = lzma_get_check(z);
		unread = z->avail_in, unwritten = z->avail_out;
	}
	PyObject *result = Py_BuildValue("iny#i", status, size - unread, output, limit - unwritten, check);
	free(output);
	return result;
}

static PyMethodDef methods[] = {{"create", create, METH_VARARGS}, {"run", run, METH_VARARGS}, {0}};
static PyModuleDef definition = {.base.object.references = 1, .name = "_perigee_codecs", .methods = methods};

__attribute__((visibility("default"))) PyObject *PyInit__perigee_codecs(void) { return PyModuleDef_Init(&definition); }
