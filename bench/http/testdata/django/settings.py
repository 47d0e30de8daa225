"""The settings of a new project, without the apps that need a database."""
from pathlib import Path

SECRET_KEY = 'only for the benchmark'
ALLOWED_HOSTS = ['*']
ROOT_URLCONF = 'urls'
STATIC_URL = 'static/'
INSTALLED_APPS = ['django.contrib.staticfiles']
MIDDLEWARE = [
    'django.middleware.security.SecurityMiddleware',
    'django.middleware.common.CommonMiddleware',
    'django.middleware.csrf.CsrfViewMiddleware',
    'django.middleware.clickjacking.XFrameOptionsMiddleware',
]
TEMPLATES = [{
    'BACKEND': 'django.template.backends.django.DjangoTemplates',
    'DIRS': [Path(__file__).parent / 'templates'],
    'OPTIONS': {'context_processors': ['django.template.context_processors.request']},
}]
