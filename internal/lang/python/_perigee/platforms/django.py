"""Does Django's first-request work before the snapshot, because every request would otherwise repeat it."""
import contextlib
from importlib import import_module


def preload() -> None:
    settings = import_module('django.conf').settings
    if not settings.configured or not getattr(settings, 'ROOT_URLCONF', None):
        return
    import_string = import_module('django.utils.module_loading').import_string
    # A step that fails here, for example because it needs the database, runs again in the request that needs it.
    with contextlib.suppress(Exception):
        import_module('django.urls').get_resolver().reverse_dict
    with contextlib.suppress(Exception):
        for backend in import_module('django.template').engines.all():
            backend.engine.template_context_processors
            backend.engine.template_loaders
    for name in settings.MESSAGE_STORAGE, settings.SESSION_SERIALIZER, 'django.db.models.sql.compiler.SQLCompiler':
        with contextlib.suppress(Exception):
            import_string(name)
