"""What the endpoints for events share: finding the collection, checking documents, appending."""
