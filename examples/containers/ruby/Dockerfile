FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends ruby ruby-sinatra puma && rm -r /var/lib/apt/lists
