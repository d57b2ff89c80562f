"""Operations on the buffers of Arrow arrays, which tailers and leaves share."""
