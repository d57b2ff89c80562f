apiVersion: v2
name: alder
description: An indexing server for live analytics on event streams
version: 0.5.0
appVersion: 0.5.0
