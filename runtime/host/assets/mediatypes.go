package assets

import (
	"path"
	"strings"
)

// mediaTypes maps file extensions to media types. Package mime is not used because it depends on each machine's
// /etc/mime.types. Text is assumed to be UTF-8.
var mediaTypes = map[string]string{
	".css": "text/css; charset=utf-8", ".htm": "text/html; charset=utf-8", ".html": "text/html; charset=utf-8", ".xht": "application/xhtml+xml", ".xhtml": "application/xhtml+xml",
	".cjs": "text/javascript; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".mjs": "text/javascript; charset=utf-8", ".wasm": "application/wasm",
	".geojson": "application/geo+json", ".json": "application/json", ".jsonld": "application/ld+json", ".map": "application/json", ".ndjson": "application/x-ndjson", ".webmanifest": "application/manifest+json",

	".csv": "text/csv; charset=utf-8", ".ics": "text/calendar; charset=utf-8", ".markdown": "text/markdown; charset=utf-8", ".md": "text/markdown; charset=utf-8", ".text": "text/plain; charset=utf-8",
	".txt": "text/plain; charset=utf-8", ".vcf": "text/vcard; charset=utf-8", ".vtt": "text/vtt; charset=utf-8", ".xml": "text/xml; charset=utf-8", ".xsl": "text/xml; charset=utf-8",
	".atom": "application/atom+xml", ".gpx": "application/gpx+xml", ".rdf": "application/rdf+xml", ".rss": "application/rss+xml", ".toml": "application/toml", ".yaml": "application/yaml", ".yml": "application/yaml",

	".apng": "image/apng", ".avif": "image/avif", ".bmp": "image/bmp", ".gif": "image/gif", ".heic": "image/heic", ".ico": "image/vnd.microsoft.icon", ".jpeg": "image/jpeg", ".jpg": "image/jpeg",
	".jxl": "image/jxl", ".png": "image/png", ".svg": "image/svg+xml", ".tif": "image/tiff", ".tiff": "image/tiff", ".webp": "image/webp",
	".eot": "application/vnd.ms-fontobject", ".otf": "font/otf", ".ttc": "font/collection", ".ttf": "font/ttf", ".woff": "font/woff", ".woff2": "font/woff2",

	".aac": "audio/aac", ".flac": "audio/flac", ".m4a": "audio/mp4", ".mid": "audio/midi", ".midi": "audio/midi", ".mp3": "audio/mpeg", ".oga": "audio/ogg", ".ogg": "audio/ogg", ".opus": "audio/ogg", ".wav": "audio/wav", ".weba": "audio/webm",
	".avi": "video/x-msvideo", ".m4s": "video/iso.segment", ".m4v": "video/mp4", ".mkv": "video/x-matroska", ".mov": "video/quicktime", ".mp4": "video/mp4", ".mpeg": "video/mpeg", ".mpg": "video/mpeg", ".ogv": "video/ogg",
	".ts": "video/mp2t", ".webm": "video/webm", ".m3u8": "application/vnd.apple.mpegurl", ".mpd": "application/dash+xml",

	".7z": "application/x-7z-compressed", ".bz2": "application/x-bzip2", ".gz": "application/gzip", ".tar": "application/x-tar", ".tgz": "application/gzip", ".xz": "application/x-xz", ".zip": "application/zip", ".zst": "application/zstd",
	".apk": "application/vnd.android.package-archive", ".bin": "application/octet-stream", ".deb": "application/vnd.debian.binary-package", ".dmg": "application/x-apple-diskimage", ".exe": "application/octet-stream",
	".iso": "application/octet-stream", ".msi": "application/octet-stream", ".pkg": "application/octet-stream",

	".epub": "application/epub+zip", ".pdf": "application/pdf", ".ps": "application/postscript", ".rtf": "application/rtf", ".eml": "message/rfc822",
	".doc": "application/msword", ".docx": "application/vnd.openxmlformats-officedocument.wordprocessingml.document", ".odt": "application/vnd.oasis.opendocument.text",
	".xls": "application/vnd.ms-excel", ".xlsx": "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet", ".ods": "application/vnd.oasis.opendocument.spreadsheet",
	".ppt": "application/vnd.ms-powerpoint", ".pptx": "application/vnd.openxmlformats-officedocument.presentationml.presentation", ".odp": "application/vnd.oasis.opendocument.presentation",
}

// MediaType returns the media type for a file name, or "" if the content must be sniffed.
func MediaType(name string) string {
	if path.Base(name) == "apple-app-site-association" { // iOS requires this file to be served as JSON
		return "application/json"
	}
	return mediaTypes[strings.ToLower(path.Ext(name))]
}
